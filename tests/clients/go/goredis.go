// go-redis. On a cluster, a second client with ReadOnly reads from replicas.

package main

import (
	"context"
	"errors"
	"log"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

type goRedis struct {
	redis    redis.UniversalClient
	replicas *redis.ClusterClient
}

func newGoRedis(address string, isCluster bool) *goRedis {
	if !isCluster {
		return &goRedis{redis: redis.NewClient(&redis.Options{Addr: address})}
	}
	return &goRedis{
		redis:    redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{address}}),
		replicas: redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{address}, ReadOnly: true}),
	}
}

func goRedisText(value string, err error) (string, error) {
	if errors.Is(err, redis.Nil) {
		return "", nil
	}
	return value, err
}

func (c *goRedis) set(key, value string) error {
	return c.redis.Set(ctx, key, value, 0).Err()
}

func (c *goRedis) get(key string) (string, error) {
	return goRedisText(c.redis.Get(ctx, key).Result())
}

func (c *goRedis) pipeline(keys, values []string) ([]string, error) {
	pipeline := c.redis.Pipeline()
	var reads []*redis.StringCmd
	for i, key := range keys {
		pipeline.Set(ctx, key, values[i], 0)
		reads = append(reads, pipeline.Get(ctx, key))
	}
	_, err := pipeline.Exec(ctx)
	var replies []string
	for _, read := range reads {
		replies = append(replies, read.Val())
	}
	return replies, err
}

func (c *goRedis) loadScript() (reader, error) {
	digest, err := c.redis.ScriptLoad(ctx, readScript).Result()
	return func(key string) (string, error) {
		return c.redis.EvalSha(ctx, digest, []string{key}).Text()
	}, err
}

func (c *goRedis) subscribe(plain, sharded *inbox) {
	receive := func(subscription *redis.PubSub, in *inbox) {
		for message := range subscription.Channel() {
			in.add(message.Channel, message.Payload)
		}
	}
	go receive(c.redis.Subscribe(ctx, plain.channels...), plain)
	for _, channel := range sharded.channels {
		if c.replicas == nil {
			go receive(c.redis.SSubscribe(ctx, channel), sharded)
		} else {
			go c.followSlot(channel, sharded)
		}
	}
}

// followSlot subscribes again whenever a cluster ends a sharded subscription, which go-redis leaves to the application.
func (c *goRedis) followSlot(channel string, in *inbox) {
	for {
		subscription := c.redis.SSubscribe(ctx, channel)
		for subscribed := true; subscribed; {
			event, err := subscription.Receive(ctx)
			switch event := event.(type) {
			case *redis.Message:
				in.add(event.Channel, event.Payload)
			case *redis.Subscription:
				log.Println(event)
				subscribed = event.Kind == "ssubscribe"
			default:
				log.Println(channel, err)
				subscribed = err == nil
			}
		}
		subscription.Close()
		time.Sleep(200 * time.Millisecond)
	}
}

func (c *goRedis) publish(channel, message string) error {
	return c.redis.Publish(ctx, channel, message).Err()
}

func (c *goRedis) publishSharded(channel, message string) error {
	return c.redis.SPublish(ctx, channel, message).Err()
}

func (c *goRedis) eachPrimary(run func(context.Context, *redis.Client) error) error {
	if cluster, ok := c.redis.(*redis.ClusterClient); ok {
		return cluster.ForEachMaster(ctx, run)
	}
	return run(ctx, c.redis.(*redis.Client))
}

func (c *goRedis) scan(pattern string) ([]string, error) {
	var mutex sync.Mutex
	var found []string
	err := c.eachPrimary(func(ctx context.Context, node *redis.Client) error {
		mutex.Lock()
		defer mutex.Unlock()
		iterator := node.Scan(ctx, 0, pattern, 20).Iterator()
		for iterator.Next(ctx) {
			found = append(found, iterator.Val())
		}
		return iterator.Err()
	})
	return found, err
}

func (c *goRedis) flushAll() error {
	return c.eachPrimary(func(ctx context.Context, node *redis.Client) error { return node.FlushAll(ctx).Err() })
}

func (c *goRedis) checkOwn(s *suite) {
	if c.replicas == nil {
		return
	}
	read := func(key string) (string, error) { return goRedisText(c.replicas.Get(ctx, key).Result()) }
	s.check("reads on replicas", func() error {
		if err := eventually(func() error { return expectValues(read, kept, s.value) }); err != nil {
			return err
		}
		// A Redis replica also loses this race now and then.
		return s.readAfterWrite(keys, read, 5)
	})
	s.check("scripts on replicas", func() error {
		// A script of its own, so that no other load has reached the replicas.
		script := readScript + " -- " + s.value("replicas")
		var digest string
		// The load reaches every node, so it may meet a connection that a restart has closed.
		err := eventually(func() (err error) {
			digest, err = c.replicas.ScriptLoad(ctx, script).Result()
			return err
		})
		if err != nil {
			return err
		}
		return expectValues(func(key string) (string, error) {
			return c.replicas.EvalShaRO(ctx, digest, []string{key}).Text()
		}, kept, s.value)
	})
}
