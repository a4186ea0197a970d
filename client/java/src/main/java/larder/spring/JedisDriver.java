package larder.spring;

import java.util.Arrays;
import java.util.Collections;
import java.util.Deque;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConfiguration.WithAuthentication;
import org.springframework.data.redis.connection.RedisNode;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.jedis.JedisClientConfiguration;
import org.springframework.data.redis.connection.jedis.JedisConnectionFactory;
import redis.clients.jedis.Connection;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisClientConfig;
import redis.clients.jedis.RedisProtocol;
import redis.clients.jedis.exceptions.JedisConnectionException;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.exceptions.JedisException;

/** Jedis blocks, so a link has a thread and a connection for each concurrent request. Idle connections keep leases. */
final class JedisDriver implements Driver {
    private static final int CONNECTIONS_MAX = 32;
    /** Frees the thread of a request that its caller has long given up. */
    private static final int READ_TIMEOUT_MS = 60_000;

    private final JedisConnectionFactory factory;
    private final Executor executor;
    private final JedisClientConfig config;

    JedisDriver(JedisConnectionFactory factory, Executor executor) {
        this.factory = factory;
        this.executor = executor;
        WithAuthentication server = factory.isRedisClusterAware() ? cluster()
                : factory.isRedisSentinelAware() ? factory.getSentinelConfiguration()
                : factory.getStandaloneConfiguration();
        config = configOf(server.getUsername(), factory.getPassword(), factory.getDatabase());
    }

    @SuppressWarnings({"deprecation", "removal"}) // Spring Data Redis 3 has only the older name of the customizer.
    private JedisClientConfig configOf(String user, String password, int database) {
        JedisClientConfiguration client = factory.getClientConfiguration();
        var builder = DefaultJedisClientConfig.builder().user(user).password(password).database(database);
        builder.ssl(client.isUseSsl()).connectionTimeoutMillis((int) client.getConnectTimeout().toMillis());
        client.getClientName().ifPresent(builder::clientName);
        client.getSslSocketFactory().ifPresent(builder::sslSocketFactory);
        client.getSslParameters().ifPresent(builder::sslParameters);
        client.getHostnameVerifier().ifPresent(builder::hostnameVerifier);
        client.getCustomizer().ifPresent(customizer -> customizer.customize(builder));
        return builder.socketTimeoutMillis(READ_TIMEOUT_MS).protocol(RedisProtocol.RESP2).build();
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
        RedisNode node = address != null ? address : new RedisNode(factory.getHostName(), factory.getPort());
        return new JedisLink(node, config);
    }

    @Override
    public Link openSentinel(RedisNode address) {
        String password = sentinels().getSentinelPassword().map(String::new).orElse(null);
        return new JedisLink(address, configOf(sentinels().getSentinelUsername(), password, 0));
    }

    @Override
    public void close() {
        // The links own all that is open.
    }

    @SuppressWarnings("unchecked")
    private static List<Object> call(Connection connection, Object... words) {
        byte[] name = Driver.bytes(words[0]);
        connection.sendCommand(() -> name, Arrays.stream(words).skip(1).map(Driver::bytes).toArray(byte[][]::new));
        try {
            Object reply = connection.getOne();
            return reply instanceof List ? (List<Object>) reply : Collections.singletonList(reply);
        } catch (JedisDataException error) {
            throw new ErrorReply(error.getMessage());
        }
    }

    private final class JedisLink implements Link {
        private final HostAndPort address;
        private final JedisClientConfig settings;
        private final Set<Connection> all = ConcurrentHashMap.newKeySet();
        private final Deque<Connection> idle = new ConcurrentLinkedDeque<>();
        private final ThreadPoolExecutor threads = new ThreadPoolExecutor(
                CONNECTIONS_MAX, CONNECTIONS_MAX, 1, TimeUnit.MINUTES, new LinkedBlockingQueue<>(), Server::newThread);

        JedisLink(RedisNode address, JedisClientConfig settings) {
            this.address = new HostAndPort(address.getHost(), address.getPort());
            this.settings = settings;
            threads.allowCoreThreadTimeOut(true);
        }

        @Override
        public CompletableFuture<List<Object>> send(Object... words) {
            try {
                return CompletableFuture.supplyAsync(() -> run(words), threads);
            } catch (RejectedExecutionException error) {
                return CompletableFuture.failedFuture(error);
            }
        }

        private List<Object> run(Object... words) {
            Connection reused = idle.pollFirst();
            if (reused != null) {
                try {
                    return runOn(reused, words);
                } catch (JedisConnectionException error) {
                    // The server may have closed an idle connection. A SET that has run must not run again.
                    if (words[0].equals("SET")) {
                        throw error;
                    }
                }
            }
            requireOpen(null);
            var opened = new Connection(address, settings);
            all.add(opened);
            return runOn(opened, words);
        }

        private List<Object> runOn(Connection connection, Object... words) {
            requireOpen(connection);
            try {
                return call(connection, words);
            } finally {
                if (connection.isBroken()) {
                    discard(connection);
                } else {
                    idle.addFirst(connection);
                }
            }
        }

        private void requireOpen(Connection connection) {
            if (!isOpen()) {
                if (connection != null) {
                    discard(connection);
                }
                throw new JedisConnectionException("the connection is closed");
            }
        }

        private void discard(Connection connection) {
            all.remove(connection);
            try {
                connection.disconnect();
            } catch (JedisException error) {
                // The socket is closed all the same.
            }
        }

        /** The link has had one request at a time, so its only connection has the given id. */
        @Override
        public CompletableFuture<?> track(byte[] prefix, long clientId, Consumer<List<byte[]>> listener) {
            return send("CLIENT", "TRACKING", "ON", "REDIRECT", clientId, "BCAST", "PREFIX", prefix)
                    .thenCompose(ok -> send("SUBSCRIBE", "__redis__:invalidate"))
                    .thenRun(() -> threads.execute(() -> receive(listener)));
        }

        private void receive(Consumer<List<byte[]>> listener) {
            try {
                Connection connection = idle.removeFirst();
                connection.setTimeoutInfinite();
                while (true) {
                    Object keys = ((List<?>) connection.getUnflushedObject()).get(2);
                    listener.accept(keys instanceof List<?> list ? list.stream().map(Driver::bytes).toList() : null);
                }
            } catch (RuntimeException error) {
                close();
                listener.accept(null);
            }
        }

        @Override
        public boolean isOpen() {
            return !threads.isShutdown();
        }

        @Override
        public void close() {
            threads.shutdown();
            // Closing flushes, which blocks while a silent node's buffers are full.
            all.forEach(connection -> executor.execute(() -> discard(connection)));
        }
    }
}
