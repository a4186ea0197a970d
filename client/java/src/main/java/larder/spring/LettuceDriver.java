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
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisNode;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/** A link is one connection, which all threads share. */
final class LettuceDriver implements Driver {
    private static final ByteArrayCodec CODEC = ByteArrayCodec.INSTANCE;

    private final LettuceConnectionFactory factory;
    private final Executor executor;
    /** Spring applies the application's settings to each node of a cluster. */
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
    public Link open(RedisNode address) {
        return new LettuceLink(CompletableFuture.supplyAsync(() -> clientOf(address).connect(CODEC), executor));
    }

    @Override
    public void close() {
        nodeFactories.values().forEach(LettuceConnectionFactory::destroy);
    }

    private RedisClient clientOf(RedisNode address) {
        LettuceConnectionFactory chosen = address == null ? factory : nodeFactories.computeIfAbsent(address, node -> {
            var server = new RedisStandaloneConfiguration(node.getHost(), node.getPort());
            server.setUsername(cluster().getUsername());
            server.setPassword(cluster().getPassword());
            var created = new LettuceConnectionFactory(server, factory.getClientConfiguration());
            created.start();
            return created;
        });
        return (RedisClient) chosen.getRequiredNativeClient();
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
