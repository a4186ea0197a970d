// rueidis, which finds out by itself whether the server is a cluster, and always turns tracking on.

package main

import (
	"cmp"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/redis/rueidis"
)

type rueidisClient struct {
	rueidis.Client
	isCluster bool
}

func newRueidis(address string, isCluster bool) *rueidisClient {
	client, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{address}})
	if err != nil {
		log.Fatal(err)
	}
	return &rueidisClient{client, isCluster}
}

func rueidisText(reply rueidis.RedisResult) (string, error) {
	if rueidis.IsRedisNil(reply.Error()) {
		return "", nil
	}
	return reply.ToString()
}

func (c *rueidisClient) set(key, value string) error {
	return c.Do(ctx, c.B().Set().Key(key).Value(value).Build()).Error()
}

func (c *rueidisClient) get(key string) (string, error) {
	return rueidisText(c.Do(ctx, c.B().Get().Key(key).Build()))
}

func (c *rueidisClient) pipeline(keys, values []string) ([]string, error) {
	var commands rueidis.Commands
	for i, key := range keys {
		commands = append(commands, c.B().Set().Key(key).Value(values[i]).Build(), c.B().Get().Key(key).Build())
	}
	var replies []string
	for i, reply := range c.DoMulti(ctx, commands...) {
		value, err := reply.ToString()
		if err != nil {
			return nil, err
		}
		if i%2 == 1 {
			replies = append(replies, value)
		}
	}
	return replies, nil
}

func (c *rueidisClient) loadScript() (reader, error) {
	var digest string
	for _, node := range c.Nodes() {
		var err error
		if digest, err = node.Do(ctx, node.B().ScriptLoad().Script(readScript).Build()).ToString(); err != nil {
			return nil, err
		}
	}
	return func(key string) (string, error) {
		return c.Do(ctx, c.B().Evalsha().Sha1(digest).Numkeys(1).Key(key).Build()).ToString()
	}, nil
}

func (c *rueidisClient) subscribe(plain, sharded *inbox) {
	// Receive returns when the server ends a subscription.
	receive := func(command rueidis.Completed, in *inbox) {
		for {
			log.Println(c.Receive(ctx, command, func(message rueidis.PubSubMessage) {
				in.add(message.Channel, message.Message)
			}))
			time.Sleep(200 * time.Millisecond)
		}
	}
	go receive(c.B().Subscribe().Channel(plain.channels...).Build().Pin(), plain)
	for _, channel := range sharded.channels {
		go receive(c.B().Ssubscribe().Channel(channel).Build().Pin(), sharded)
	}
}

func (c *rueidisClient) publish(channel, message string) error {
	return c.Do(ctx, c.B().Publish().Channel(channel).Message(message).Build()).Error()
}

func (c *rueidisClient) publishSharded(channel, message string) error {
	return c.Do(ctx, c.B().Spublish().Channel(channel).Message(message).Build()).Error()
}

// nodesWith returns the nodes that rueidis knows and whose INFO has this field.
func (c *rueidisClient) nodesWith(field string) ([]rueidis.Client, error) {
	var nodes []rueidis.Client
	for _, node := range c.Nodes() {
		info, err := node.Do(ctx, node.B().Info().Build()).ToString()
		if err != nil {
			return nil, err
		}
		if strings.Contains(info, field) {
			nodes = append(nodes, node)
		}
	}
	return nodes, nil
}

func (c *rueidisClient) scan(pattern string) ([]string, error) {
	primaries, err := c.nodesWith("role:master")
	var found []string
	for _, node := range primaries {
		scanner := rueidis.NewScanner(func(cursor uint64) (rueidis.ScanEntry, error) {
			return node.Do(ctx, node.B().Scan().Cursor(cursor).Match(pattern).Count(20).Build()).AsScanEntry()
		})
		for key := range scanner.Iter() {
			found = append(found, key)
		}
		err = errors.Join(err, scanner.Err())
	}
	return found, err
}

func (c *rueidisClient) flushAll() error {
	primaries, err := c.nodesWith("role:master")
	for _, node := range primaries {
		err = errors.Join(err, node.Do(ctx, node.B().Flushall().Build()).Error())
	}
	return err
}

func (c *rueidisClient) checkOwn(s *suite) {
	s.check("face", func() error {
		field := "redis_mode:standalone"
		if c.isCluster {
			field = "redis_mode:cluster"
		}
		nodes, err := c.nodesWith(field)
		what := fmt.Sprintf("in %s mode, the number of nodes with %s", c.Mode(), field)
		return errors.Join(err, expect(what, len(c.Nodes()), len(nodes)))
	})
}

// expectCached waits until the client-side cache serves the expected values.
func (c *rueidisClient) expectCached(expected func(key string) string) error {
	return eventually(func() error {
		var err error
		for _, key := range kept {
			reply := c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Hour)
			value, failure := rueidisText(reply)
			err = cmp.Or(err, failure, expect(key, expected(key), value), expect("a hit", true, reply.IsCacheHit()))
		}
		return err
	})
}
