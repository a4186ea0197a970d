package faces;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisFuture;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScanArgs;
import io.lettuce.core.ScanIterator;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.async.RedisClusterAsyncCommands;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.function.Supplier;

/** Lettuce, with connections of their own for subscriptions. */
final class LettuceChecks extends KeyChecks {
    private final RedisClusterCommands<String, String> commands;
    private final RedisClusterAsyncCommands<String, String> async;
    private final Supplier<StatefulRedisPubSubConnection<String, String>> connectPubSub;
    private final Runnable refreshTopology;
    private StatefulRedisPubSubConnection<String, String> shardedSubscriber;

    private LettuceChecks(String[] args) {
        super(args);
        var address = RedisURI.create(HOST, port);
        if (isCluster) {
            var client = RedisClusterClient.create(address);
            var connection = client.connect();
            commands = connection.sync();
            async = connection.async();
            connectPubSub = client::connectPubSub;
            refreshTopology = client::refreshPartitions;
        } else {
            var client = RedisClient.create(address);
            var connection = client.connect();
            commands = connection.sync();
            async = connection.async();
            connectPubSub = client::connectPubSub;
            refreshTopology = () -> {};
        }
    }

    public static void main(String[] args) throws Exception {
        new LettuceChecks(args).serve();
    }

    private StatefulRedisPubSubConnection<String, String> newSubscriber() {
        var subscriber = connectPubSub.get();
        subscriber.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void message(String channel, String message) {
                plain.add(channel, message);
            }

            @Override
            public void smessage(String channel, String message) {
                sharded.add(channel, message);
            }
        });
        return subscriber;
    }

    private void subscribeSharded() {
        if (shardedSubscriber != null) {
            shardedSubscriber.close();
        }
        refreshTopology.run();
        shardedSubscriber = newSubscriber();
        sharded.channels.forEach(shardedSubscriber.sync()::ssubscribe);
    }

    @Override
    void runRound() {
        if (round == 0) {
            check("subscribe", () -> plain.channels.forEach(newSubscriber().sync()::subscribe));
        }
        // Lettuce does not reliably restore sharded subscriptions after a failover or restart of Redis Cluster.
        if (round == 0 || isCluster) {
            check("subscribe sharded", this::subscribeSharded);
        }
        checkKeysAndChannels();
        checkFlush();
        writeKept();
    }

    @Override
    void set(String key, String value) {
        commands.set(key, value);
    }

    @Override
    String get(String key) {
        return commands.get(key);
    }

    @Override
    List<?> pipeline(List<String> keys) {
        var replies = new ArrayList<RedisFuture<String>>();
        for (String key : keys) {
            async.set(key, value(key));
            replies.add(async.get(key));
        }
        return replies.stream().map(reply -> reply.toCompletableFuture().join()).toList();
    }

    @Override
    List<?> readByScript(List<String> keys) {
        // Commands without keys go to the nodes that Lettuce knows, and it limits how often MOVED refreshes those.
        refreshTopology.run();
        String digest = commands.scriptLoad(READ_SCRIPT);
        return keys.stream().map(key -> commands.<String>evalsha(digest, ScriptOutputType.VALUE, key)).toList();
    }

    @Override
    void publish(String channel, String message) {
        commands.publish(channel, message);
    }

    @Override
    void publishSharded(String channel, String message) {
        commands.spublish(channel, message);
    }

    @Override
    Set<String> scan(String pattern) {
        return new HashSet<>(ScanIterator.scan(commands, ScanArgs.Builder.matches(pattern)).stream().toList());
    }

    @Override
    void flushAll() {
        commands.flushall();
    }
}
