package larder.spring;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;

/** Runs evictions. Those that an outage prevents are repeated until they succeed, and their keys bypass the server. */
final class Removals {
    /** Callers wait until an outage is this old, which covers a restart or a failover. */
    private static final long OUTAGE_WAIT_NANOS = TimeUnit.SECONDS.toNanos(5);
    private static final long RETRY_INTERVAL_MS = 50;
    private static final long CLEAR_MS_MAX = 2000;
    private static final int PENDING_MAX = 100_000;
    private static final int BATCH_MAX = 500;
    private static final int ALL_TURNS = Integer.MAX_VALUE;

    private final Server server;
    private final boolean failsUnconfirmed;
    private final Map<Removal, Pending> pendingKeys = new ConcurrentHashMap<>();
    private final Map<Removal, Pending> pendingPatterns = new ConcurrentHashMap<>();
    private final AtomicBoolean isRepeating = new AtomicBoolean();

    /**
     * A removal that has failed. {@code failure} identifies its latest failure, and only a command that began after
     * that ends the removal. A caller's change takes one of the {@code turns}. A repetition takes all of them, since
     * it could otherwise arrive later and erase a new value.
     */
    private record Pending(Object failure, Semaphore turns) { }

    Removals(Server server, LarderCacheProperties properties) {
        this.server = server;
        failsUnconfirmed = properties.failEvictions();
    }

    boolean isPending(byte[] key) {
        return !pendingKeys.isEmpty() && pendingKeys.containsKey(Removal.ofKey(key))
                || !pendingPatterns.isEmpty() && pendingPatterns.keySet().stream().anyMatch(each -> each.mayCover(key));
    }

    /** Sends a command that replaces or removes all that the removal covers. If that is pending, a success ends it. */
    <T> CompletableFuture<T> change(Removal removal, Supplier<CompletableFuture<T>> send) {
        Pending pending = pendingOf(removal).get(removal);
        return pending == null ? send.get() : inTurn(removal, pending, 1, send);
    }

    /** Returns the number of removed keys, which is 1 for a whole prefix, and 0 if the removal is still pending. */
    long remove(Removal removal) {
        long start = System.nanoTime();
        while (true) {
            try {
                return Server.await(change(removal, () -> attempt(removal)));
            } catch (Unavailable error) {
                boolean isRemembered = remember(removal, PENDING_MAX);
                long now = System.nanoTime();
                if (Math.max(now - start, now - error.since) < OUTAGE_WAIT_NANOS && !server.isClosed()) {
                    pause();
                    continue;
                }
                String fate = isRemembered ? "it is repeated in the background" : "too many are pending to repeat it";
                var failure = new Unavailable("the cache server has not confirmed an eviction; " + fate, error, start);
                if (failsUnconfirmed || !isRemembered) {
                    throw failure;
                }
                server.report(failure);
                return 0;
            }
        }
    }

    /** Removes the value that a failed write should have replaced. Half of the room is kept for evictions. */
    void removeLater(byte[] key) {
        if (!remember(Removal.ofKey(key), PENDING_MAX / 2)) {
            server.report(new IllegalStateException("a value was not stored, and too many deletions are pending to "
                    + "remove the old one"));
        }
    }

    private Map<Removal, Pending> pendingOf(Removal removal) {
        return removal.isPattern() ? pendingPatterns : pendingKeys;
    }

    private boolean remember(Removal removal, int limit) {
        Map<Removal, Pending> pending = pendingOf(removal);
        if (pending.size() >= limit && !pending.containsKey(removal)) {
            return false;
        }
        pending.compute(removal, (same, earlier) ->
                new Pending(new Object(), earlier == null ? new Semaphore(ALL_TURNS, true) : earlier.turns()));
        startRepeating();
        return true;
    }

    private void startRepeating() {
        boolean isDue = !(pendingKeys.isEmpty() && pendingPatterns.isEmpty()) && !server.isClosed();
        if (isDue && isRepeating.compareAndSet(false, true)) {
            server.executor.execute(() -> {
                try {
                    repeat();
                    pause();
                } finally {
                    isRepeating.set(false);
                    startRepeating();
                }
            });
        }
    }

    private void repeat() {
        List<CompletableFuture<?>> batch = new ArrayList<>();
        for (Removal removal : pendingKeys.keySet()) {
            Node node = server.nodeOf(removal.bytes());
            if (node != null && !node.isDown()) {
                batch.add(repeat(removal));
            }
            if (batch.size() == BATCH_MAX) {
                batch.forEach(CompletableFuture::join);
                batch.clear();
            }
        }
        for (Removal removal : pendingPatterns.keySet()) {
            batch.add(repeat(removal));
        }
        batch.forEach(CompletableFuture::join);
    }

    private CompletableFuture<Long> repeat(Removal removal) {
        Pending pending = pendingOf(removal).get(removal);
        CompletableFuture<Long> nothing = CompletableFuture.completedFuture(0L);
        if (pending == null) {
            return nothing;
        }
        Supplier<CompletableFuture<Long>> unlessEnded = () -> {
            Pending current = pendingOf(removal).get(removal);
            return current != null && current.turns() == pending.turns() ? attempt(removal) : nothing;
        };
        return inTurn(removal, pending, ALL_TURNS, unlessEnded).exceptionally(this::reportRefusal);
    }

    private <T> CompletableFuture<T> inTurn(
            Removal removal, Pending pending, int turns, Supplier<CompletableFuture<T>> send) {
        Runnable waitForTurn = () -> pending.turns().acquireUninterruptibly(turns);
        return CompletableFuture.runAsync(waitForTurn, Thread::startVirtualThread)
                .thenCompose(ready -> send.get())
                .whenComplete((reply, error) -> {
                    if (error == null) {
                        pendingOf(removal).remove(removal, pending);
                    }
                    pending.turns().release(turns);
                });
    }

    private Long reportRefusal(Throwable error) {
        if (ErrorReply.isRefusal(error)) {
            server.report(error);
        }
        return 0L;
    }

    private static void pause() {
        new CompletableFuture<Void>().completeOnTimeout(null, RETRY_INTERVAL_MS, TimeUnit.MILLISECONDS).join();
    }

    private CompletableFuture<Long> attempt(Removal removal) {
        Pending pending = pendingOf(removal).get(removal);
        CompletableFuture<Long> count = removal.isPattern()
                ? CompletableFuture.supplyAsync(() -> clear(removal), server.executor)
                : server.send("DEL", removal.bytes()).thenApply(reply -> (Long) reply.get(0));
        return count.whenComplete((removed, error) -> {
            if (pending != null && error != null && ErrorReply.isRefusal(error)) {
                pendingOf(removal).remove(removal, pending);
            }
        });
    }

    private long clear(Removal removal) {
        List<Node> primaries = server.primaries();
        if (primaries.isEmpty()) {
            throw server.unknownPrimary();
        }
        if (removal.isWholePrefix()) {
            try {
                Server.await(clearPrefix(primaries, removal.prefix()));
                return 1;
            } catch (ErrorReply error) {
                if (!error.isUnsupported()) {
                    throw error;
                }
            }
        }
        var count = new AtomicLong();
        for (Node node : primaries) {
            scanAndDelete(node, removal, count);
        }
        return count.get();
    }

    /** A node of a cluster answers only after every shard has, which must not hold up the reads of its own keys. */
    private CompletableFuture<?> clearPrefix(List<Node> primaries, byte[] prefix) {
        Node node = primaries.stream().filter(Node::isDown).findAny().orElse(primaries.get(0));
        if (!server.isCluster || node.isDown()) {
            return node.send(prefix, "CACHE.CLEAR", prefix);
        }
        return server.once(node.address, CLEAR_MS_MAX, "CACHE.CLEAR", prefix);
    }

    private void scanAndDelete(Node node, Removal removal, AtomicLong count) {
        String cursor = "0";
        do {
            List<Object> page =
                    Server.await(node.send(removal.prefix(), "SCAN", cursor, "MATCH", removal.bytes(), "COUNT", 1000));
            cursor = Driver.text(page.get(0));
            var deletions = ((List<?>) page.get(1)).stream().map(key -> server.send("DEL", key)).toList();
            deletions.forEach(deletion -> count.addAndGet((Long) Server.await(deletion).get(0)));
        } while (!cursor.equals("0"));
    }
}
