// go-redis and rueidis with their Sentinel settings, as writers of discovery/main.py.

package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

const (
	primaryName   = "mymaster"
	writeInterval = 50 * time.Millisecond
	writeTimeout  = time.Second
)

type keyAction func(key string) error

func runSentinelWriters(sentinels []string) {
	fmt.Println("writers go-redis go-redis+replicas rueidis rueidis+replicas")
	options := redis.FailoverOptions{MasterName: primaryName, SentinelAddrs: sentinels, ReadTimeout: writeTimeout}
	replicaOptions := options
	replicaOptions.ReplicaOnly = true
	primary := redis.NewFailoverClient(&options)
	go writeWithGoRedis("go-redis", primary, primary)
	go writeWithGoRedis("go-redis+replicas", redis.NewFailoverClient(&options), redis.NewFailoverClient(&replicaOptions))
	go writeWithRueidis("rueidis", sentinels, nil)
	writeWithRueidis("rueidis+replicas", sentinels, func(command rueidis.Completed) bool { return command.IsReadOnly() })
}

func writeWithGoRedis(name string, primary, source *redis.Client) {
	write := func(key string) error { return primary.Set(ctx, key, 1, 0).Err() }
	keepWriting(name, write, func(key string) error { return source.Exists(ctx, key).Err() })
}

func writeWithRueidis(name string, sentinels []string, toReplicas func(rueidis.Completed) bool) {
	client, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress:      sentinels,
		Sentinel:         rueidis.SentinelOption{MasterSet: primaryName},
		SendToReplicas:   toReplicas,
		ConnWriteTimeout: writeTimeout,
	})
	if err != nil {
		log.Fatal(err)
	}
	run := func(command rueidis.Completed) error {
		limited, cancel := context.WithTimeout(ctx, writeTimeout)
		defer cancel()
		return client.Do(limited, command).Error()
	}
	write := func(key string) error { return run(client.B().Set().Key(key).Value("1").Build()) }
	keepWriting(name, write, func(key string) error { return run(client.B().Exists().Key(key).Build()) })
}

func keepWriting(name string, write, read keyAction) {
	for number := 0; ; number++ {
		key := fmt.Sprintf("%s:%d", name, number)
		err := write(key)
		if err == nil {
			fmt.Println("write", name, number, time.Now().UnixMilli(), "ok")
			err = read(key)
		}
		if err != nil {
			fmt.Println("write", name, number, time.Now().UnixMilli(), "error", err)
		}
		time.Sleep(writeInterval)
	}
}
