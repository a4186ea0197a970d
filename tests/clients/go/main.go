// Command faces runs the checks of faces.py with go-redis or rueidis:
//
//	faces go-redis|rueidis standalone|cluster PORT
//
// For each line of input, it runs a round of checks and prints "ok" or the failures.
// With the arguments "sentinel HOST:PORT,...", it runs the writers of discovery/main.py instead.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"reflect"
	"strings"
	"time"
)

const patience = 15 * time.Second

var ctx = context.Background()

func main() {
	if len(os.Args) == 3 && os.Args[1] == "sentinel" {
		runSentinelWriters(strings.Split(os.Args[2], ","))
	}
	if len(os.Args) != 4 {
		log.Fatal("usage: faces go-redis|rueidis standalone|cluster PORT")
	}
	isCluster := os.Args[2] == "cluster"
	address := "127.0.0.1:" + os.Args[3]
	s := &suite{failed: map[string]bool{}, plain: newInbox("channel"), sharded: newInbox("sharded")}
	if os.Args[1] == "rueidis" {
		s.client = newRueidis(address, isCluster)
	} else {
		s.client = newGoRedis(address, isCluster)
	}
	s.client.subscribe(s.plain, s.sharded)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); s.round++ {
		s.failures = nil
		s.runRound()
		if len(s.failures) == 0 {
			fmt.Println("ok")
		} else {
			fmt.Println(strings.Join(s.failures, " | "))
		}
	}
}

// check runs a check, unless it has failed in an earlier round.
func (s *suite) check(name string, run func() error) {
	if s.failed[name] {
		return
	}
	if err := run(); err != nil {
		s.failed[name] = true
		s.failures = append(s.failures, name+": "+strings.Join(strings.Fields(err.Error()), " "))
	}
}

func expect[T any](what string, expected, actual T) error {
	if !reflect.DeepEqual(expected, actual) {
		return fmt.Errorf("%s is %#v, not %#v", what, actual, expected)
	}
	return nil
}

// eventually repeats a check until it passes, and returns its last error if it never does.
func eventually(run func() error) error {
	deadline := time.Now().Add(patience)
	for {
		if err := run(); err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// each stops at the first error.
func each(keys []string, run func(key string) error) error {
	for _, key := range keys {
		if err := run(key); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	return nil
}

func names(prefix string, count int) []string {
	all := make([]string, count)
	for i := range all {
		all[i] = fmt.Sprintf("%s:%d", prefix, i)
	}
	return all
}
