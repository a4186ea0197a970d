package larder.spring;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * Decides who loads a missing key.
 *
 * <p>Under a lease, the server decides: the other callers ask again until the value is there, so none gets a value
 * that another JVM has evicted. Without leases, in an outage or on Redis, the callers in this JVM share a
 * <i>flight</i>, until this JVM changes the key.
 */
final class Loads {
    private static final long POLL_MIN_NANOS = TimeUnit.MILLISECONDS.toNanos(2);
    private static final long POLL_MAX_NANOS = TimeUnit.MILLISECONDS.toNanos(50);
    private static final long PLAIN_NANOS = TimeUnit.SECONDS.toNanos(2);
    private static final long LEASE_MS_MAX = TimeUnit.DAYS.toMillis(1);
    /** After waiting for this many failed loads, a caller runs its own loader rather than queue up again. */
    private static final int FAILURES_MAX = 2;

    /** A read with its loader. The TTL is null if the value never expires. */
    record Call(String cache, byte[] key, Supplier<byte[]> loader, Duration ttl, boolean renewsTtl) {
    }

    /** SERVED has a value. PLAIN is a miss on Redis. The others are those of CACHE.GET, or DOWN for no reply. */
    private enum Status { SERVED, LEASE, WAIT, MISS, PLAIN, DOWN }

    private record Lookup(Status status, byte[] value, long token) {
        static Lookup of(Status status) {
            return new Lookup(status, null, 0);
        }

        static Lookup served(byte[] value) {
            return new Lookup(Status.SERVED, value, 0);
        }
    }

    /** Its result is null if the load has failed. */
    private record Flight(long beganAt, CompletableFuture<byte[]> result) {
    }

    private final Server server;
    private final Removals removals;
    private final LocalCopies copies;
    private final LarderCacheProperties properties;
    /** The flights that may be joined. It also guards {@link #unleasedSets}. */
    private final Map<ByteBuffer, Flight> flights = new HashMap<>();
    /** The values that are on their way to Redis. An eviction must not pass them. */
    private final Map<CompletableFuture<?>, byte[]> unleasedSets = new HashMap<>();
    /** The keys whose loaders have led to the current call. */
    private final ThreadLocal<Set<ByteBuffer>> loading = new ThreadLocal<>();
    private volatile long roleCheckedAt = System.nanoTime();

    Loads(Server server, Removals removals, LocalCopies copies, LarderCacheProperties properties) {
        this.server = server;
        this.removals = removals;
        this.copies = copies;
        this.properties = properties;
    }

    /** The node of a key, or null if the call must do without the server. */
    Node readableNode(byte[] key) {
        Node node = server.nodeOf(key);
        return node != null && node.isReadable() && !removals.isPending(key) ? node : null;
    }

    /** Returns the cached or loaded value. {@code onLookup} learns whether the first reply had it. */
    byte[] get(Call call, Consumer<Boolean> onLookup) {
        long began = System.nanoTime();
        long deadline = began + properties.waitMax().toNanos();
        var name = ByteBuffer.wrap(call.key);
        Lookup found = lookUp(call);
        onLookup.accept(found.status == Status.SERVED);
        for (int failures = 0; found.status != Status.SERVED; found = lookUp(call)) {
            if (found.status == Status.LEASE) {
                return loadUnderLease(call, found.token);
            }
            long now = System.nanoTime();
            boolean isNested = loading.get() != null && loading.get().contains(name);
            if (now - deadline >= 0 || failures >= FAILURES_MAX || isNested || Thread.currentThread().isInterrupted()) {
                return load(call);
            }
            if (found.status == Status.WAIT) {
                await(new CompletableFuture<>(), Math.min(POLL_MIN_NANOS + (now - began) / 10, POLL_MAX_NANOS));
                continue;
            }
            var own = new Flight(now, new CompletableFuture<>());
            // While the server is up, another JVM may have evicted what an earlier flight has read.
            long oldest = found.status == Status.MISS ? began : now - properties.waitMax().toNanos();
            Flight joined;
            synchronized (flights) {
                joined = flights.merge(name, own, (running, next) -> running.beganAt - oldest > 0 ? running : next);
            }
            if (joined == own) {
                return lead(call, own, found.status == Status.PLAIN);
            }
            byte[] shared = await(joined.result, deadline - now);
            if (shared != null) {
                return shared.clone();
            }
            failures++;
        }
        return found.value;
    }

    /** Keeps the flights of keys that are about to change from later callers, and from Redis. */
    CompletableFuture<Void> overtake(Removal removal) {
        synchronized (flights) {
            if (removal.isPattern()) {
                flights.keySet().removeIf(key -> removal.mayCover(key.array()));
            } else {
                flights.remove(removal.name());
            }
            return CompletableFuture.allOf(unleasedSets.entrySet().stream()
                    .filter(set -> removal.mayCover(set.getValue()))
                    .map(Map.Entry::getKey)
                    .toArray(CompletableFuture<?>[]::new));
        }
    }

    private static byte[] await(CompletableFuture<byte[]> result, long nanos) {
        try {
            return result.get(nanos, TimeUnit.NANOSECONDS);
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            return null;
        } catch (ExecutionException | TimeoutException error) {
            return null;
        }
    }

    private Lookup lookUp(Call call) {
        Node node = readableNode(call.key);
        if (node == null) {
            return Lookup.of(Status.DOWN);
        }
        try {
            return Server.await(call.renewsTtl ? ask(call, node)
                    : copies.share(call.cache, call.key, node, () -> ask(call, node), Lookup::served));
        } catch (Unavailable error) {
            return Lookup.of(Status.DOWN);
        }
    }

    private CompletableFuture<Lookup> ask(Call call, Node node) {
        if (node.isPlain()) {
            return readPlain(call, node);
        }
        return requestLease(call, node).exceptionallyCompose(error ->
                ErrorReply.unwrap(error) instanceof ErrorReply reply && reply.isUnsupported()
                        ? readPlain(call, node) : CompletableFuture.failedFuture(error));
    }

    /** It fails if it is the key that is forbidden, not CACHE.GET. */
    private CompletableFuture<Lookup> readPlain(Call call, Node node) {
        var read = call.renewsTtl
                ? read(call.cache, call.key, node, call.ttl) : readAndCopy(call.cache, call.key, node);
        return read.thenApply(value -> {
            if (!node.isPlain()) {
                node.plainUntil = System.nanoTime() + PLAIN_NANOS;
                server.warnOnce("CACHE.GET is unknown or forbidden: each JVM loads a missing key for itself");
            }
            return value == null ? Lookup.of(Status.PLAIN) : Lookup.served(value);
        });
    }

    /** A read without a loader. Renewing a time-to-idle would invalidate a copy, so such a read makes none. */
    CompletableFuture<byte[]> read(String cache, byte[] key, Node node, Duration idleTime) {
        if (idleTime != null) {
            return server.send("GETEX", key, "PX", millis(idleTime)).thenApply(Values::of);
        }
        return copies.share(cache, key, node, () -> readAndCopy(cache, key, node), copy -> copy);
    }

    private CompletableFuture<byte[]> readAndCopy(String cache, byte[] key, Node node) {
        LocalCopies.Keeper keeper = copies.begin(cache, key, node);
        return server.send("GET", key).thenApply(Values::of).thenCompose(value -> {
            if (value == null || keeper == LocalCopies.Keeper.NONE) {
                return CompletableFuture.completedFuture(value);
            }
            return server.send("PTTL", key).handle((reply, error) -> {
                if (error == null && (Long) reply.get(0) >= -1) {
                    keeper.keep(value, (Long) reply.get(0));
                }
                return value;
            });
        });
    }

    static long millis(Duration time) {
        return Math.max(time.toMillis(), 1);
    }

    private CompletableFuture<Lookup> requestLease(Call call, Node node) {
        LocalCopies.Keeper keeper = call.renewsTtl ? LocalCopies.Keeper.NONE : copies.begin(call.cache, call.key, node);
        long leaseMs = node.canRenew ? Lease.TIME_MS : Math.min(millis(properties.loadMax()), LEASE_MS_MAX);
        return server.send("CACHE.GET", call.key, "LEASE", leaseMs).thenApply(reply -> {
            byte[] stored = (byte[]) Driver.field(reply, "value");
            byte[] value = stored == null ? Values.NULL : Values.unescape(stored);
            String status = Driver.text(Driver.field(reply, "status"));
            if (status.equals("hit") || status.equals("negative")) {
                keeper.keep(value, (Long) Driver.field(reply, "ttl"));
            }
            if (status.equals("hit") && call.renewsTtl) {
                server.send("PEXPIRE", call.key, millis(call.ttl));
            }
            if (status.equals("miss")) {
                leaveReplica(node, call.key);
            }
            return switch (status) {
                case "hit", "negative", "stale" -> Lookup.served(value);
                case "lease" -> new Lookup(Status.LEASE, null, (Long) Driver.field(reply, "token"));
                case "wait" -> Lookup.of(Status.WAIT);
                default -> Lookup.of(Status.MISS);
            };
        });
    }

    /** A replica grants no leases. A new connection to the same address may reach its primary. */
    private void leaveReplica(Node node, byte[] key) {
        if (node.address == null && System.nanoTime() - roleCheckedAt > TimeUnit.SECONDS.toNanos(1)) {
            roleCheckedAt = System.nanoTime();
            node.send(key, "HELLO").thenAccept(hello -> {
                String kind = Driver.text(Driver.field(hello, "mode")) + " " + Driver.text(Driver.field(hello, "role"));
                if (kind.equals("standalone replica")) {
                    server.report(new IllegalStateException("the cache server is a replica, so nothing is stored"));
                    node.reconnect();
                }
            });
        }
    }

    private byte[] load(Call call) {
        Set<ByteBuffer> outer = loading.get();
        Set<ByteBuffer> keys = outer == null ? new HashSet<>() : new HashSet<>(outer);
        keys.add(ByteBuffer.wrap(call.key));
        loading.set(keys);
        try {
            return call.loader.get();
        } finally {
            loading.set(outer);
        }
    }

    private byte[] loadUnderLease(Call call, long token) {
        try (var lease = new Lease(server, call.key, token, properties.loadMax())) {
            byte[] value;
            try {
                value = load(call);
            } catch (RuntimeException error) {
                byte[] stale = lease.fail();
                if (stale == null) {
                    throw error;
                }
                server.report(error);
                return stale;
            }
            List<Object> arguments = withExpiry(call, value);
            if (Arrays.equals(value, Values.NULL)) {
                arguments.add("NEGATIVE");
            } else if (call.ttl != null && !properties.stale().isZero()) {
                arguments.addAll(List.of("STALE", millis(properties.stale())));
            }
            if (!removals.isPending(call.key)) {
                lease.fill(arguments);
            }
            return value;
        }
    }

    private byte[] lead(Call call, Flight flight, boolean isPlain) {
        var name = ByteBuffer.wrap(call.key);
        byte[] value = null;
        try {
            value = load(call);
            if (isPlain) {
                setUnlessOvertaken(call, flight, value);
            }
            return value;
        } finally {
            synchronized (flights) {
                flights.remove(name, flight);
            }
            flight.result.complete(value == null ? null : value.clone());
        }
    }

    private void setUnlessOvertaken(Call call, Flight flight, byte[] value) {
        var done = new CompletableFuture<Void>();
        synchronized (flights) {
            if (flights.get(ByteBuffer.wrap(call.key)) != flight || removals.isPending(call.key)) {
                return;
            }
            unleasedSets.put(done, call.key);
        }
        try {
            Stream<Object> words = Stream.concat(Stream.of("SET", call.key), withExpiry(call, value).stream());
            Server.await(server.send(Stream.concat(words, Stream.of("NX")).toArray()));
        } catch (ErrorReply | Unavailable error) {
            server.report(error);
        } finally {
            synchronized (flights) {
                unleasedSets.remove(done);
            }
            done.complete(null);
        }
    }

    /** The stored value, and its TTL if it has one. */
    private List<Object> withExpiry(Call call, byte[] value) {
        Duration ttl = call.ttl;
        if (Arrays.equals(value, Values.NULL) && (ttl == null || ttl.compareTo(properties.negativeTtl()) > 0)) {
            ttl = properties.negativeTtl();
        }
        List<Object> arguments = new ArrayList<>();
        arguments.add(Values.escape(value));
        if (ttl == null) {
            server.warnOnce("the cache '" + call.cache + "' has no TTL, so it gets neither jitter nor stale values");
        } else {
            double share = 1 - properties.jitter() * ThreadLocalRandom.current().nextDouble();
            arguments.addAll(List.of("PX", (long) Math.ceil(millis(ttl) * share)));
        }
        return arguments;
    }
}
