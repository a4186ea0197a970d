// The checks that both clients share.

package main

import (
	"fmt"
	"slices"
)

const readScript = "return redis.call('GET', KEYS[1])"

var (
	keys = names("key", 100)
	// Written at the end of a round, and read in the next.
	kept = names("kept", 30)
)

// A reader returns "" for a missing key.
type reader func(key string) (string, error)

type client interface {
	set(key, value string) error
	get(key string) (string, error)
	// pipeline sets each key to its value and reads it, all in one pipeline.
	pipeline(keys, values []string) ([]string, error)
	// loadScript loads readScript, and returns a reader that runs it by its digest.
	loadScript() (reader, error)
	subscribe(plain, sharded *inbox)
	publish(channel, message string) error
	publishSharded(channel, message string) error
	scan(pattern string) ([]string, error)
	flushAll() error
	// checkOwn runs the checks of what only this client has.
	checkOwn(s *suite)
}

type suite struct {
	client         client
	plain, sharded *inbox
	round          int
	failed         map[string]bool
	failures       []string
}

func (s *suite) runRound() {
	c := s.client
	// A command may fail on a connection that a restart has closed.
	s.check("reconnect", func() error {
		return eventually(func() error { return s.write(names("probe", 30)) })
	})
	if s.round > 0 {
		s.check("kept values", func() error {
			return expectValues(c.get, kept, func(key string) string { return valueIn(s.round-1, key) })
		})
	}
	s.check("read after write", func() error { return s.readAfterWrite(keys, c.get, 0) })
	s.check("pipeline", s.checkPipeline)
	s.check("scripts", func() error {
		read, err := c.loadScript()
		if err != nil {
			return err
		}
		return expectValues(read, keys[:30], s.value)
	})
	s.check("pub/sub", func() error { return s.plain.checkDelivery(s.round, c.publish) })
	s.check("sharded pub/sub", func() error { return s.sharded.checkDelivery(s.round, c.publishSharded) })
	s.check("SCAN", s.checkScan)
	s.check("write", func() error { return s.write(kept) })
	s.checkCache(s.value)
	s.check("FLUSHALL", s.checkFlush)
	s.checkCache(missing)
	s.check("write", func() error { return s.write(kept) })
	s.checkCache(s.value)
	c.checkOwn(s)
}

func missing(string) string {
	return ""
}

func valueIn(round int, key string) string {
	return fmt.Sprintf("%s@%d", key, round)
}

func (s *suite) value(key string) string {
	return valueIn(s.round, key)
}

func (s *suite) write(keys []string) error {
	return each(keys, func(key string) error { return s.client.set(key, s.value(key)) })
}

func expectValues(read reader, keys []string, expected func(key string) string) error {
	return each(keys, func(key string) error {
		value, err := read(key)
		if err != nil {
			return err
		}
		return expect("the value", expected(key), value)
	})
}

func (s *suite) readAfterWrite(keys []string, read reader, staleMax int) error {
	stale := 0
	for _, key := range keys {
		if err := s.client.set(key, s.value(key)); err != nil {
			return err
		}
		value, err := read(key)
		if err != nil {
			return err
		}
		if value != s.value(key) {
			stale++
		}
	}
	if stale > staleMax {
		return fmt.Errorf("%d of %d reads are stale", stale, len(keys))
	}
	return nil
}

func (s *suite) checkPipeline() error {
	values := names(s.value("piped"), 30)
	replies, err := s.client.pipeline(names("piped", 30), values)
	if err != nil {
		return err
	}
	return expect("the reply", values, replies)
}

func (s *suite) checkScan() error {
	found, err := s.client.scan("key:*")
	if err != nil {
		return err
	}
	slices.Sort(found)
	found = slices.Compact(found)
	if err := expect("the number of keys", len(keys), len(found)); err != nil {
		return err
	}
	return expect("the list of keys", slices.Sorted(slices.Values(keys)), found)
}

func (s *suite) checkFlush() error {
	if err := s.client.flushAll(); err != nil {
		return err
	}
	return expectValues(s.client.get, keys, missing)
}

func (s *suite) checkCache(expected func(key string) string) {
	if c, ok := s.client.(*rueidisClient); ok {
		s.check("cache", func() error { return c.expectCached(expected) })
	}
}
