package faces;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.Connection;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.JedisShardedPubSub;
import redis.clients.jedis.Protocol;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.Response;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.csc.CacheConfig;
import redis.clients.jedis.exceptions.JedisException;

/** Jedis, with and without its client-side cache. */
final class JedisChecks extends KeyChecks {
    private final UnifiedJedis client = connect(null);
    private final UnifiedJedis caching = connect(CacheConfig.builder().build());
    /** Subscriptions hold their connections, so they have their own pool. */
    private final UnifiedJedis subscriber = connect(null);

    private JedisChecks(String[] args) {
        super(args);
    }

    public static void main(String[] args) throws Exception {
        var checks = new JedisChecks(args);
        checks.subscribe();
        checks.serve();
    }

    private UnifiedJedis connect(CacheConfig cache) {
        var address = new HostAndPort(HOST, port);
        if (isCluster) {
            return RedisClusterClient.builder().nodes(Set.of(address)).cacheConfig(cache).build();
        }
        return RedisClient.builder().hostAndPort(address).cacheConfig(cache).build();
    }

    private void subscribe() {
        keepSubscribed(() -> subscriber.subscribe(new JedisPubSub() {
            @Override
            public void onMessage(String channel, String message) {
                plain.add(channel, message);
            }
        }, plain.channels.toArray(String[]::new)));
        for (String channel : sharded.channels) {
            keepSubscribed(() -> subscribeSharded(channel));
        }
    }

    private void subscribeSharded(String channel) {
        var listener = new JedisShardedPubSub() {
            @Override
            public void onSMessage(String channel, String message) {
                sharded.add(channel, message);
            }
        };
        if (subscriber instanceof RedisClusterClient cluster) {
            // Jedis follows no MOVED for a subscription, but any other command refreshes its topology.
            cluster.exists(channel);
            cluster.ssubscribe(listener, channel);
        } else {
            try (Connection connection = ((RedisClient) subscriber).getPool().getResource()) {
                listener.proceed(connection, channel);
            }
        }
    }

    /** Jedis leaves it to the application to subscribe again. */
    private static void keepSubscribed(Runnable subscription) {
        new Thread(() -> {
            while (true) {
                try {
                    subscription.run();
                } catch (JedisException error) {
                    System.err.println(error);
                }
                LockSupport.parkNanos(200_000_000);
            }
        }).start();
    }

    @Override
    void runRound() {
        checkKeysAndChannels();
        check("cache", () -> {
            // Jedis drops its copies when a command finds a connection closed.
            eventually(() -> names("uncached" + round, 30).forEach(caching::get));
            for (String key : KEPT) {
                set(key, "changed");
            }
            expectCached("changed");
            long hits = caching.getCache().getStats().getHitCount();
            eventually(() -> {
                KEPT.forEach(caching::get);
                expect("a cache hit", true, caching.getCache().getStats().getHitCount() > hits);
            });
        });
        checkFlush();
        check("cache", () -> expectCached(null));
        writeKept();
        check("cache", () -> eventually(() -> expect("the cache", values(KEPT), KEPT.stream().map(caching::get).toList())));
    }

    private void expectCached(String value) throws Exception {
        for (String key : KEPT) {
            eventually(() -> expect(key, value, caching.get(key)));
        }
    }

    @Override
    void set(String key, String value) {
        client.set(key, value);
    }

    @Override
    String get(String key) {
        return client.get(key);
    }

    @Override
    List<?> pipeline(List<String> keys) {
        var replies = new ArrayList<Response<String>>();
        try (var pipeline = client.pipelined()) {
            for (String key : keys) {
                pipeline.set(key, value(key));
                replies.add(pipeline.get(key));
            }
        }
        return replies.stream().map(Response::get).toList();
    }

    @Override
    List<?> readByScript(List<String> keys) {
        String digest = client.scriptLoad(READ_SCRIPT);
        return keys.stream().map(key -> client.evalsha(digest, 1, key)).toList();
    }

    @Override
    void publish(String channel, String message) {
        client.publish(channel, message);
    }

    @Override
    void publishSharded(String channel, String message) {
        if (client instanceof RedisClusterClient cluster) {
            cluster.spublish(channel, message);
        } else {
            client.executeCommand(new CommandArguments(Protocol.Command.SPUBLISH).add(channel).add(message));
        }
    }

    @Override
    Set<String> scan(String pattern) {
        return new HashSet<>(client.scanIteration(20, pattern).collect(new ArrayList<>()));
    }

    @Override
    void flushAll() {
        client.flushAll();
    }
}
