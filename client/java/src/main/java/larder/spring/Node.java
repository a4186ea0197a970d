package larder.spring;

import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import larder.spring.Driver.Link;
import org.springframework.data.redis.connection.RedisNode;

/**
 * One node behind a circuit breaker. A failed request opens it, and only a probe in the background closes it.
 *
 * <p>A reply may be large, or wait behind a read whose key the server loads from an origin. So a node counts as silent
 * only if a second connection gets no answer either. Silence is counted in ticks, so a pause of the JVM costs one.
 */
final class Node {
    static final int TICKS_PER_TIMEOUT = 10;
    /** The longest wait for a reply from a node that answers on the second connection. The first may be cut off. */
    private static final long REPLY_MS_MAX = 10_000;
    private static final long PROBE_INTERVAL_MS = 50;
    private static final long PROBE_MS_MAX = 2000;
    /** How long reads avoid a node after an outage, so that the evictions which other JVMs repeat come first. */
    private static final long GRACE_NANOS = TimeUnit.MILLISECONDS.toNanos(500);

    final RedisNode address;
    /** Until this time of {@link System#nanoTime}, the node is taken to lack the CACHE commands. */
    volatile long plainUntil = System.nanoTime();
    volatile boolean canRenew = true;

    private final Server server;
    /** The unanswered requests, oldest first. */
    private final Set<Request> requests = new LinkedHashSet<>();
    private Link link;
    private Link second;
    private volatile Unavailable outage;
    private volatile long readableAt = System.nanoTime();

    private static final class Request extends CompletableFuture<List<Object>> {
        byte[] key;
        /** For how many ticks it has been the oldest, and how many of them have passed without a sign of life. */
        int ticks;
        int silentTicks;
        boolean isChecking;
    }

    Node(Server server, RedisNode address) {
        this.server = server;
        this.address = address;
    }

    boolean isReadable() {
        return outage == null && System.nanoTime() - readableAt >= 0;
    }

    boolean isPlain() {
        return System.nanoTime() - plainUntil < 0;
    }

    boolean isDown() {
        return outage != null;
    }

    /** Sends a command. It fails with {@link ErrorReply} or {@link Unavailable}. A probe would ask for the key. */
    CompletableFuture<List<Object>> send(byte[] key, Object... words) {
        var request = new Request();
        request.key = key;
        Link current;
        synchronized (this) {
            if (outage != null) {
                return CompletableFuture.failedFuture(outage);
            }
            if (link == null || !link.isOpen()) {
                use(server.driver.open(address));
            }
            current = link;
            requests.add(request);
        }
        current.send(words).whenComplete((reply, error) -> {
            if (error != null && !ErrorReply.isRefusal(error)) {
                trip(request, ErrorReply.unwrap(error));
                return;
            }
            synchronized (this) {
                requests.remove(request);
            }
            if (error == null) {
                request.complete(reply);
            } else {
                request.completeExceptionally(ErrorReply.unwrap(error));
            }
        });
        return request;
    }

    /** Another kind of server may have taken the address. */
    private void use(Link opened) {
        link = opened;
        plainUntil = System.nanoTime();
        canRenew = true;
    }

    void tick(long tickMs) {
        Request oldest;
        Link check = null;
        synchronized (this) {
            if (requests.isEmpty()) {
                return;
            }
            oldest = requests.iterator().next();
            oldest.ticks++;
            oldest.silentTicks++;
            if (oldest.silentTicks > TICKS_PER_TIMEOUT / 4 && !oldest.isChecking) {
                oldest.isChecking = true;
                second = second != null && second.isOpen() ? second : server.driver.open(address);
                check = second;
            }
        }
        if (oldest.silentTicks > TICKS_PER_TIMEOUT
                || oldest.ticks > TICKS_PER_TIMEOUT && oldest.ticks * tickMs > REPLY_MS_MAX) {
            trip(oldest, new TimeoutException("no reply in " + oldest.ticks * tickMs + " ms"));
        } else if (check != null) {
            answers(check, oldest.key).thenAccept(hasAnswered -> {
                synchronized (this) {
                    oldest.silentTicks = hasAnswered ? 0 : oldest.silentTicks;
                    oldest.isChecking = !hasAnswered;
                }
            });
        }
    }

    /** Asks for the key itself, since a node that forwards it may be up while its shard is down. */
    private static CompletableFuture<Boolean> answers(Link link, byte[] key) {
        return link.send("EXISTS", key).handle((reply, error) -> error == null || ErrorReply.isRefusal(error));
    }

    private void trip(Request failed, Throwable cause) {
        var started = new Unavailable(this + " is down: " + Server.reasonOf(cause), cause, System.nanoTime());
        if (disconnect(failed, started)) {
            server.report(started);
            probe(failed.key);
        }
    }

    /** Opens the breaker and fails all requests, unless the given one has ended. Closing the link ends its leases. */
    private boolean disconnect(Request failed, Unavailable started) {
        List<Request> waiting;
        Link[] links;
        synchronized (this) {
            if (failed != null && !requests.contains(failed)) {
                return false;
            }
            outage = started;
            waiting = new ArrayList<>(requests);
            requests.clear();
            links = new Link[] {link, second};
        }
        for (Link open : links) {
            if (open != null) {
                open.close();
            }
        }
        waiting.forEach(request -> request.completeExceptionally(started));
        return true;
    }

    private void probe(byte[] key) {
        Link trial = server.driver.open(address);
        answers(trial, key).completeOnTimeout(false, PROBE_MS_MAX, TimeUnit.MILLISECONDS).thenAccept(isUp -> {
            if (server.isClosed() || !isUp) {
                trial.close();
            }
            if (server.isClosed()) {
                return;
            }
            if (isUp || server.nodeOf(key) != this) {
                synchronized (this) {
                    use(trial);
                    readableAt = System.nanoTime() + GRACE_NANOS;
                    outage = null;
                }
                Server.LOG.info(this + (isUp ? " answers again" : " has been replaced"));
            } else {
                server.timer.schedule(() -> probe(key), PROBE_INTERVAL_MS, TimeUnit.MILLISECONDS);
            }
        });
    }

    /** Gives up the connections. The next one may reach another server. */
    void reconnect() {
        Link old;
        synchronized (this) {
            old = link;
        }
        if (old != null) {
            old.close();
        }
    }

    @Override
    public String toString() {
        return "the cache server" + (address == null ? "" : " " + address);
    }

    void close() {
        disconnect(null, new Unavailable("the cache is closed", null, System.nanoTime()));
    }
}
