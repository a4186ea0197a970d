package larder.spring;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;
import org.springframework.data.redis.cache.CacheStatistics;
import org.springframework.data.redis.cache.CacheStatisticsCollector;
import org.springframework.data.redis.cache.RedisCacheWriter;
import org.springframework.data.redis.connection.RedisConnection;
import org.springframework.data.redis.connection.RedisConnectionFactory;

/**
 * Stores Spring's caches on Larder or Redis. On Larder, {@code @Cacheable(sync = true)} loads a missing key once across
 * all JVMs, and an eviction beats a running load. While the server is down, reads miss.
 *
 * <p>It has the methods of Spring Data Redis 3 and 4. Writes and evictions wait for their replies in both.
 */
public final class LarderCacheWriter implements RedisCacheWriter, AutoCloseable {
    private final RedisConnectionFactory factory;
    private final Server server;
    private final Removals removals;
    private final LocalCopies copies;
    private final Loads loads;
    private final CacheStatisticsCollector statistics;

    /** Connects with the settings of a started factory of Lettuce or Jedis. The server may be down. */
    public LarderCacheWriter(RedisConnectionFactory factory, LarderCacheProperties properties) {
        this.factory = factory;
        server = new Server(factory, properties);
        removals = new Removals(server, properties);
        copies = new LocalCopies(server, properties);
        loads = new Loads(server, removals, copies, properties);
        statistics = CacheStatisticsCollector.none();
    }

    private LarderCacheWriter(LarderCacheWriter other, CacheStatisticsCollector statistics) {
        factory = other.factory;
        server = other.server;
        removals = other.removals;
        copies = other.copies;
        loads = other.loads;
        this.statistics = statistics;
    }

    @Override
    public byte[] get(String name, byte[] key, Supplier<byte[]> loader, Duration ttl, boolean timeToIdleEnabled) {
        byte[] copy = copies.get(name, key);
        if (copy != null) {
            countRead(name, true);
            return copy;
        }
        Supplier<byte[]> counted = () -> {
            byte[] value = loader.get();
            statistics.incPuts(name);
            return value;
        };
        var call = new Loads.Call(name, key, counted, expiry(ttl), timeToIdleEnabled && expiry(ttl) != null);
        return loads.get(call, isHit -> countRead(name, isHit));
    }

    @Override
    public byte[] get(String name, byte[] key) {
        return get(name, key, null);
    }

    @Override
    public byte[] get(String name, byte[] key, Duration ttl) {
        return Server.await(read(name, key, expiry(ttl)));
    }

    @Override
    public boolean supportsAsyncRetrieve() {
        return true;
    }

    @Override
    public CompletableFuture<byte[]> retrieve(String name, byte[] key, Duration ttl) {
        return offDriver(read(name, key, expiry(ttl)));
    }

    @Override
    public void put(String name, byte[] key, byte[] value, Duration ttl) {
        Server.await(write(name, key, value, ttl));
    }

    @Override
    public CompletableFuture<Void> store(String name, byte[] key, byte[] value, Duration ttl) {
        return offDriver(write(name, key, value, ttl));
    }

    /** Throws in an outage, since the caller may use the result as a lock. */
    @Override
    public byte[] putIfAbsent(String name, byte[] key, byte[] value, Duration ttl) {
        if (removals.isPending(key)) {
            removals.remove(Removal.ofKey(key));
        }
        while (true) {
            List<Object> reply = Server.await(server.send(setCommand(key, value, ttl, "NX")));
            if (!reply.isEmpty() && reply.get(0) != null) {
                statistics.incPuts(name);
                return null;
            }
            byte[] existing = Values.of(Server.await(server.send("GET", key)));
            if (existing != null) {
                return existing;
            }
        }
    }

    @Override
    public void evict(String name, byte[] key) {
        evictIfPresent(name, key);
    }

    @Override
    public boolean evictIfPresent(String name, byte[] key) {
        return remove(name, Removal.ofKey(key));
    }

    @Override
    public void clear(String name, byte[] pattern) {
        invalidate(name, pattern);
    }

    /** Clearing a whole cache on Larder counts no keys, and returns true. */
    @Override
    public boolean invalidate(String name, byte[] pattern) {
        return remove(name, Removal.ofPattern(name, pattern));
    }

    /** Spring Data Redis 3 calls this for {@link #evict}. */
    @Override
    @SuppressWarnings({"deprecation", "removal"})
    public void remove(String name, byte[] key) {
        evict(name, key);
    }

    /** Spring Data Redis 3 calls this for {@link #clear}. */
    @Override
    @SuppressWarnings({"deprecation", "removal"})
    public void clean(String name, byte[] pattern) {
        clear(name, pattern);
    }

    @Override
    public <T> T execute(Function<RedisConnection, T> callback) {
        try (RedisConnection connection = factory.getConnection()) {
            return callback.apply(connection);
        }
    }

    @Override
    public CacheStatistics getCacheStatistics(String name) {
        return statistics.getCacheStatistics(name);
    }

    @Override
    public void clearStatistics(String name) {
        statistics.reset(name);
    }

    @Override
    public RedisCacheWriter withStatisticsCollector(CacheStatisticsCollector collector) {
        return new LarderCacheWriter(this, collector);
    }

    /** Closes the connections, and drops the evictions that are still pending. */
    @Override
    public void close() {
        copies.close();
        server.close();
    }

    /** Spring has several ways to say that a value never expires. This has null. */
    private static Duration expiry(Duration ttl) {
        return ttl == null || ttl.isZero() || ttl.isNegative() ? null : ttl;
    }

    private static Object[] setCommand(byte[] key, byte[] value, Duration ttl, String... options) {
        List<Object> words = new ArrayList<>(List.of("SET", key, Values.escape(value)));
        if (expiry(ttl) != null) {
            words.addAll(List.of("PX", Loads.millis(ttl)));
        }
        words.addAll(List.of(options));
        return words.toArray();
    }

    /** What follows may block, which the thread of a connection must not. */
    private <T> CompletableFuture<T> offDriver(CompletableFuture<T> future) {
        return future.isDone() ? future : future.whenCompleteAsync((result, error) -> { }, server.executor);
    }

    private void countRead(String name, boolean isHit) {
        statistics.incGets(name);
        if (isHit) {
            statistics.incHits(name);
        } else {
            statistics.incMisses(name);
        }
    }

    private CompletableFuture<byte[]> read(String name, byte[] key, Duration idleTime) {
        byte[] copy = copies.get(name, key);
        Node node = copy == null ? loads.readableNode(key) : null;
        if (node == null) {
            countRead(name, copy != null);
            return CompletableFuture.completedFuture(copy);
        }
        return loads.read(name, key, node, idleTime).handle((value, error) -> {
            if (ErrorReply.unwrap(error) instanceof ErrorReply refusal) {
                throw refusal;
            }
            countRead(name, value != null);
            return value;
        });
    }

    /** It follows each miss of a plain {@code @Cacheable}, so it never waits for an outage to end. */
    private CompletableFuture<Void> write(String name, byte[] key, byte[] value, Duration ttl) {
        copies.drop(List.of(key));
        var removal = Removal.ofKey(key);
        return loads.overtake(removal)
                .thenCompose(ready -> removals.change(removal, () -> server.send(setCommand(key, value, ttl))))
                .handle((reply, error) -> {
                    if (error == null) {
                        statistics.incPuts(name);
                    } else {
                        server.report(error);
                        removals.removeLater(key);
                    }
                    copies.drop(List.of(key));
                    return null;
                });
    }

    private boolean remove(String name, Removal removal) {
        List<byte[]> keys = removal.isPattern() ? null : List.of(removal.bytes());
        copies.drop(keys);
        try {
            loads.overtake(removal).join();
            long count = removals.remove(removal);
            statistics.incDeletesBy(name, (int) count);
            return count > 0;
        } finally {
            // The old value may have been read again in the meantime.
            copies.drop(keys);
            loads.overtake(removal);
        }
    }
}
