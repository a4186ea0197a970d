package larder.spring;

import com.github.benmanes.caffeine.cache.Caffeine;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import java.util.function.Supplier;
import larder.spring.Driver.Link;

/**
 * Copies of values in this JVM, which the server invalidates.
 *
 * <p>For each cache, each primary has a connection on which it names the keys that change. Without that connection,
 * the node's keys get no copies. A copy also ends at a fixed age, counted from the request that fetched it. So the age
 * is a bound whatever happens to the messages.
 *
 * <p>A message may overtake the reply that it outdates. A read therefore leaves a ticket, which the message removes,
 * and its reply becomes a copy only if the ticket is still there.
 *
 * <p>A node names the keys of a slot that it gives away, and may then forward their reads. So a copy counts only while
 * its node has the key, and messages are a reason to look at the cluster again.
 */
final class LocalCopies {
    /** What an entry needs beside its key and value. */
    private static final int OVERHEAD_BYTES = 200;
    private static final long RECONNECT_INTERVAL_MS = 500;
    private static final long REFUSED_INTERVAL_MS = 5000;

    /** Makes a copy of a reply that is fresh for this long, or without a limit if that is negative. */
    interface Keeper {
        Keeper NONE = (value, freshMs) -> { };

        void keep(byte[] value, long freshMs);
    }

    /** Without a value, it is the ticket of a read. It counts only in its epoch. Times are of System.nanoTime. */
    private record Copy(byte[] value, Node node, long epoch, long until, long refetchAt, AtomicBoolean isRefetched) {
    }

    private record Source(Node node, ByteBuffer prefix) {
    }

    private record Subscription(Link link, CompletableFuture<?> attempt, CompletableFuture<?> ready) {
    }

    private final Server server;
    private final LarderCacheProperties properties;
    private final ConcurrentMap<ByteBuffer, Copy> entries;
    private final Map<Source, Subscription> subscriptions = new ConcurrentHashMap<>();
    /** The end of the first attempt to subscribe at each source, and of the running fetch of each key. */
    private final Map<Source, CompletableFuture<?>> firstAttempts = new ConcurrentHashMap<>();
    private final Map<ByteBuffer, CompletableFuture<?>> fetches = new ConcurrentHashMap<>();
    private final AtomicLong epoch = new AtomicLong();

    LocalCopies(Server server, LarderCacheProperties properties) {
        this.server = server;
        this.properties = properties;
        entries = Caffeine.newBuilder()
                .executor(Runnable::run)
                .maximumWeight(properties.localSize().toBytes())
                .expireAfterWrite(properties.localAge())
                .weigher((ByteBuffer key, Copy copy) ->
                        key.capacity() + (copy.value == null ? 0 : copy.value.length) + OVERHEAD_BYTES)
                .build().asMap();
    }

    private boolean covers(String cache) {
        return properties.localSize().toBytes() > 0
                && (properties.localCaches().isEmpty() || properties.localCaches().contains(cache));
    }

    /** In the last quarter of its age, one reader fetches a copy again while the others still use it. */
    byte[] get(String cache, byte[] key) {
        Copy copy = covers(cache) ? entries.get(ByteBuffer.wrap(key)) : null;
        long now = System.nanoTime();
        if (copy == null || copy.value == null || copy.epoch != epoch.get() || now - copy.until >= 0
                || copy.node != server.nodeOf(key)) {
            return null;
        }
        return now - copy.refetchAt >= 0 && copy.isRefetched.compareAndSet(false, true) ? null : copy.value.clone();
    }

    /** Fetches a key, unless another caller is doing so and leaves a copy. */
    <T> CompletableFuture<T> share(
            String cache, byte[] key, Node node, Supplier<CompletableFuture<T>> fetch, Function<byte[], T> ofCopy) {
        if (!covers(cache)) {
            return fetch.get();
        }
        var name = ByteBuffer.wrap(key);
        var own = new CompletableFuture<Void>();
        CompletableFuture<?> running = fetches.putIfAbsent(name, own);
        if (running != null) {
            return running.thenCompose(ended -> {
                byte[] copy = get(cache, key);
                return copy == null ? fetch.get() : CompletableFuture.completedFuture(ofCopy.apply(copy));
            });
        }
        CompletableFuture<?> firstAttempt = firstAttempts.computeIfAbsent(new Source(node, prefixOf(cache, key)),
                source -> subscriptions.computeIfAbsent(source, this::subscribe).attempt.handle((done, error) -> null)
                        .completeOnTimeout(null, properties.serverTimeout().toMillis(), TimeUnit.MILLISECONDS));
        return firstAttempt.thenCompose(ended -> fetch.get()).whenComplete((result, error) -> {
            fetches.remove(name);
            own.complete(null);
        });
    }

    /** Must precede the request for a key. */
    Keeper begin(String cache, byte[] key, Node node) {
        long began = epoch.get();
        if (!covers(cache) || !isTracked(new Source(node, prefixOf(cache, key)))) {
            return Keeper.NONE;
        }
        long askedAt = System.nanoTime();
        long age = properties.localAge().toNanos();
        var name = ByteBuffer.wrap(key);
        Copy ticket = entries.computeIfAbsent(name, absent -> new Copy(null, node, began, 0, 0, new AtomicBoolean()));
        return (value, freshMs) -> {
            long until = askedAt + (freshMs < 0 ? age : Math.min(age, TimeUnit.MILLISECONDS.toNanos(freshMs)));
            entries.replace(name, ticket, new Copy(value.clone(), node, began, until, askedAt + age / 4 * 3,
                    new AtomicBoolean()));
        };
    }

    /** Null stands for all keys. */
    void drop(List<byte[]> keys) {
        if (keys == null) {
            epoch.incrementAndGet();
        } else if (properties.localSize().toBytes() > 0) {
            keys.forEach(key -> entries.remove(ByteBuffer.wrap(key)));
        }
    }

    void close() {
        subscriptions.values().forEach(subscription -> subscription.link.close());
    }

    /** Spring's keys have {@code NAME::}. With another form of prefix, all keys of the database are tracked. */
    private static ByteBuffer prefixOf(String cache, byte[] key) {
        byte[] part = Driver.bytes(cache + "::");
        for (int start = 0; start + part.length <= key.length; start++) {
            if (Values.hasAt(key, start, part)) {
                return ByteBuffer.wrap(Arrays.copyOf(key, start + part.length));
            }
        }
        return ByteBuffer.allocate(0);
    }

    private boolean isTracked(Source source) {
        Subscription subscription = subscriptions.computeIfAbsent(source, this::subscribe);
        if (subscription.ready.isDone() && !subscription.link.isOpen()) {
            subscriptions.remove(source, subscription);
        }
        CompletableFuture<?> attempt = subscription.attempt;
        return attempt.isDone() && !attempt.isCompletedExceptionally() && subscription.link.isOpen();
    }

    /** After a failure, the subscription is ready only when the next attempt is due. */
    private Subscription subscribe(Source source) {
        Link link = server.driver.open(source.node.address);
        CompletableFuture<?> tracked = link.send("HELLO").thenCompose(hello -> {
            if (source.node.address == null && Driver.text(Driver.field(hello, "mode")).equals("cluster")) {
                throw new ErrorReply("ERR a cluster needs spring.data.redis.cluster.nodes, or a forward-port");
            }
            return link.track(source.prefix.array(), (Long) Driver.field(hello, "id"), keys -> {
                drop(keys);
                server.expectMoves();
            });
        });
        return new Subscription(link, tracked, tracked.orTimeout(REFUSED_INTERVAL_MS, TimeUnit.MILLISECONDS)
                .exceptionallyCompose(error -> {
                    link.close();
                    boolean isRefused = ErrorReply.isRefusal(error);
                    if (isRefused) {
                        Server.LOG.warn("there are no local copies: " + ErrorReply.unwrap(error).getMessage());
                    }
                    long pauseMs = isRefused ? REFUSED_INTERVAL_MS : RECONNECT_INTERVAL_MS;
                    return CompletableFuture.supplyAsync(() -> null,
                            CompletableFuture.delayedExecutor(pauseMs, TimeUnit.MILLISECONDS, Runnable::run));
                }));
    }
}
