package larder.spring;

import io.lettuce.core.RedisChannelHandler;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.RedisConnectionStateListener;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.api.push.PushMessage;
import io.lettuce.core.codec.ByteArrayCodec;
import io.lettuce.core.output.NestedMultiOutput;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.protocol.ProtocolKeyword;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConfiguration.WithAuthentication;
import org.springframework.data.redis.connection.RedisNode;
import org.springframework.data.redis.connection.RedisPassword;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/** A link is one connection, which all threads share. */
final class LettuceDriver implements Driver {
    private static final ByteArrayCodec CODEC = ByteArrayCodec.INSTANCE;

    private final LettuceConnectionFactory factory;
    private final Executor executor;
    /** Spring applies the application's settings to each node that is found. */
    private final Map<RedisNode, LettuceConnectionFactory> nodeFactories = new ConcurrentHashMap<>();

    LettuceDriver(LettuceConnectionFactory factory, Executor executor) {
        this.factory = factory;
        this.executor = executor;
    }

    @Override
    public RedisClusterConfiguration cluster() {
        return factory.getClusterConfiguration();
    }

    @Override
    public RedisSentinelConfiguration sentinels() {
        return factory.getSentinelConfiguration();
    }

    @Override
    public Link open(RedisNode address) {
        if (address == null) {
            return connect(() -> factory);
        }
        WithAuthentication login = cluster() != null ? cluster() : sentinels();
        return connect(() -> factoryOf(address, login.getUsername(), login.getPassword(), factory.getDatabase()));
    }

    @Override
    public Link openSentinel(RedisNode address) {
        RedisSentinelConfiguration login = sentinels();
        return connect(() -> factoryOf(address, login.getSentinelUsername(), login.getSentinelPassword(), 0));
    }

    @Override
    public void close() {
        nodeFactories.values().forEach(LettuceConnectionFactory::destroy);
    }

    private Link connect(Supplier<LettuceConnectionFactory> source) {
        return new LettuceLink(CompletableFuture.supplyAsync(
                () -> ((RedisClient) source.get().getRequiredNativeClient()).connect(CODEC), executor));
    }

    private LettuceConnectionFactory factoryOf(RedisNode address, String user, RedisPassword password, int database) {
        return nodeFactories.computeIfAbsent(address, node -> {
            var server = new RedisStandaloneConfiguration(node.getHost(), node.getPort());
            server.setUsername(user);
            server.setPassword(password);
            server.setDatabase(database);
            var created = new LettuceConnectionFactory(server, factory.getClientConfiguration());
            created.start();
            return created;
        });
    }

    private record Keyword(String name) implements ProtocolKeyword {
        @Override
        public byte[] getBytes() {
            return Driver.bytes(name);
        }

        @Override
        public String toString() {
            return name;
        }
    }

    private static final class LettuceLink implements Link, RedisConnectionStateListener {
        private final CompletableFuture<StatefulRedisConnection<byte[], byte[]>> connection;
        private final CompletableFuture<Void> closed = new CompletableFuture<>();

        LettuceLink(CompletableFuture<StatefulRedisConnection<byte[], byte[]>> opening) {
            connection = opening.whenComplete((opened, error) -> {
                if (error != null) {
                    close();
                    return;
                }
                opened.addListener(this);
                closed.thenRun(() -> {
                    // Spring stops its client first, and Lettuce warns of a second close.
                    if (!(opened instanceof RedisChannelHandler<?, ?> handler && handler.isClosed())) {
                        opened.closeAsync();
                    }
                });
                if (!opened.isOpen()) {
                    close();
                }
            });
        }

        @Override
        public CompletableFuture<List<Object>> send(Object... words) {
            var arguments = new CommandArgs<>(CODEC);
            for (int index = 1; index < words.length; index++) {
                arguments.add(Driver.bytes(words[index]));
            }
            var keyword = new Keyword((String) words[0]);
            return connection
                    .thenCompose(opened -> opened.async().dispatch(keyword, new NestedMultiOutput<>(CODEC), arguments))
                    .exceptionally(error -> {
                        Throwable cause = ErrorReply.unwrap(error);
                        throw cause instanceof RedisCommandExecutionException
                                ? new ErrorReply(cause.getMessage()) : new CompletionException(cause);
                    });
        }

        @Override
        public CompletableFuture<?> track(byte[] prefix, long clientId, Consumer<List<byte[]>> listener) {
            closed.thenRun(() -> listener.accept(null));
            connection.thenAccept(opened -> opened.addListener((PushMessage message) -> {
                if (message.getType().equals("invalidate")) {
                    Object keys = message.getContent(CODEC::decodeKey).get(1);
                    listener.accept(keys instanceof List<?> list ? list.stream().map(Driver::bytes).toList() : null);
                }
            }));
            return send("HELLO").thenCompose(hello -> Driver.text(Driver.field(hello, "proto")).equals("3")
                    ? send("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", prefix)
                    : CompletableFuture.failedFuture(new ErrorReply("ERR Lettuce must be allowed to speak RESP3")));
        }

        /** Lettuce would reconnect, and repeat commands whose callers have given up. */
        @Override
        public void onRedisDisconnected(RedisChannelHandler<?, ?> handler) {
            close();
        }

        @Override
        public boolean isOpen() {
            return !closed.isDone();
        }

        @Override
        public void close() {
            closed.complete(null);
        }
    }
}
