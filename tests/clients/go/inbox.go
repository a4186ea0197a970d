// The messages of subscriptions that last through all rounds.

package main

import (
	"fmt"
	"slices"
	"strings"
	"sync"
)

type inbox struct {
	channels []string
	mutex    sync.Mutex
	received map[string][]string
}

func newInbox(prefix string) *inbox {
	return &inbox{channels: names(prefix, 6), received: map[string][]string{}}
}

func (in *inbox) add(channel, message string) {
	in.mutex.Lock()
	defer in.mutex.Unlock()
	in.received[channel] = append(in.received[channel], message)
}

func (in *inbox) withPrefix(channel, prefix string) []string {
	in.mutex.Lock()
	defer in.mutex.Unlock()
	var messages []string
	for _, message := range in.received[channel] {
		if strings.HasPrefix(message, prefix) {
			messages = append(messages, message)
		}
	}
	slices.Sort(messages)
	return messages
}

// checkDelivery waits until a probe shows that a subscription is back. Then each message must arrive exactly once.
func (in *inbox) checkDelivery(round int, publish func(channel, message string) error) error {
	probe := fmt.Sprintf("probe:%d", round)
	err := eventually(func() error {
		deaf := slices.DeleteFunc(slices.Clone(in.channels), func(channel string) bool {
			return len(in.withPrefix(channel, probe)) > 0
		})
		if err := each(deaf, func(channel string) error { return publish(channel, probe) }); err != nil {
			return err
		}
		return expect("the list of deaf channels", []string{}, deaf)
	})
	if err != nil {
		return err
	}
	prefix := fmt.Sprintf("round%d", round)
	messages := names(prefix, 5)
	return each(in.channels, func(channel string) error {
		if err := each(messages, func(message string) error { return publish(channel, message) }); err != nil {
			return err
		}
		return eventually(func() error { return expect("the inbox", messages, in.withPrefix(channel, prefix)) })
	})
}
