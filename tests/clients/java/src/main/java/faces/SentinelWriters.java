package faces;

import io.lettuce.core.ReadFrom;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.sync.RedisCommands;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import java.time.Duration;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.function.Consumer;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.redisson.config.ReadMode;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisSentinelClient;

/** Jedis, Lettuce and Redisson with their Sentinel settings, as writers of discovery/main.py. */
public final class SentinelWriters {
    private static final String NAME = "mymaster";
    private static final int TIMEOUT_MS = 1000;
    private static final int INTERVAL_MS = 50;

    private SentinelWriters() {}

    public static void main(String[] args) {
        List<String> sentinels = List.of(args[0].split(","));
        System.out.println("writers jedis lettuce lettuce+replicas redisson redisson+replicas");
        jedis(sentinels);
        RedisURI uri = RedisURI.create("redis-sentinel://" + args[0] + "?timeout=1s#" + NAME);
        RedisClient lettuce = RedisClient.create();
        lettuce("lettuce", lettuce.connect(uri).sync());
        var withReplicas = MasterReplica.connect(lettuce, StringCodec.UTF8, uri);
        withReplicas.setReadFrom(ReadFrom.REPLICA_PREFERRED);
        withReplicas.setTimeout(Duration.ofMillis(TIMEOUT_MS));
        lettuce("lettuce+replicas", withReplicas.sync());
        redisson("redisson", sentinels, ReadMode.MASTER);
        redisson("redisson+replicas", sentinels, ReadMode.SLAVE);
    }

    private static void jedis(List<String> sentinels) {
        HashSet<HostAndPort> addresses = new LinkedHashSet<>(sentinels.stream().map(HostAndPort::from).toList());
        var config = DefaultJedisClientConfig.builder().timeoutMillis(TIMEOUT_MS).build();
        var client = RedisSentinelClient.builder().masterName(NAME).sentinels(addresses).clientConfig(config).build();
        keepWriting("jedis", key -> client.set(key, "1"), client::exists);
    }

    private static void lettuce(String name, RedisCommands<String, String> commands) {
        keepWriting(name, key -> commands.set(key, "1"), commands::exists);
    }

    /** Redisson waits for the replicas to have a lock, so each round takes one. */
    private static void redisson(String name, List<String> sentinels, ReadMode readMode) {
        Config config = new Config();
        String[] addresses = sentinels.stream().map(address -> "redis://" + address).toArray(String[]::new);
        config.useSentinelServers()
                .setMasterName(NAME)
                .addSentinelAddress(addresses)
                .setReadMode(readMode)
                .setTimeout(TIMEOUT_MS);
        RedissonClient client = Redisson.create(config);
        keepWriting(name, key -> client.getBucket(key).set("1"), key -> {
            client.getBucket(key).isExists();
            var lock = client.getLock("lock:" + key);
            lock.lock();
            lock.unlock();
        });
    }

    private static void keepWriting(String name, Consumer<String> write, Consumer<String> read) {
        new Thread(() -> {
            for (int number = 0; ; number++) {
                String line = "write " + name + " " + number + " ";
                try {
                    write.accept(name + ":" + number);
                    System.out.println(line + System.currentTimeMillis() + " ok");
                    read.accept(name + ":" + number);
                } catch (RuntimeException error) {
                    System.out.println(line + System.currentTimeMillis() + " error " + error);
                }
                try {
                    Thread.sleep(INTERVAL_MS);
                } catch (InterruptedException interrupted) {
                    return;
                }
            }
        }).start();
    }
}
