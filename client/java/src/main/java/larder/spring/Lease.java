package larder.spring;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;

/** The right to load a key. It is renewed until it is closed, so a JVM that hangs holds up the others only briefly. */
final class Lease implements AutoCloseable {
    static final long TIME_MS = 2000;
    private static final long RENEW_INTERVAL_MS = 500;

    private final Server server;
    private final byte[] key;
    private final long token;
    private final long deadline;
    private final Future<?> renewals;
    private volatile boolean hasEnded;

    Lease(Server server, byte[] key, long token, Duration loadMax) {
        this.server = server;
        this.key = key;
        this.token = token;
        deadline = System.nanoTime() + loadMax.toNanos();
        renewals = server.timer.scheduleWithFixedDelay(
                this::renew, RENEW_INTERVAL_MS, RENEW_INTERVAL_MS, TimeUnit.MILLISECONDS);
    }

    private void renew() {
        Node node = server.nodeOf(key);
        if (hasEnded) {
            return;
        }
        if (System.nanoTime() - deadline > 0) {
            server.report(new TimeoutException("a loader has exceeded load-max, so nothing is stored"));
            release();
        } else if (node != null && node.canRenew) {
            server.send("CACHE.RENEW", key, token, TIME_MS).exceptionally(error -> {
                if (ErrorReply.unwrap(error) instanceof ErrorReply reply && reply.isUnsupported()) {
                    node.canRenew = false;
                    server.report(reply);
                }
                return null;
            });
        }
    }

    /** Stores a value with its options, unless the key has changed. */
    void fill(List<Object> arguments) {
        try {
            Server.await(server.send(Stream.concat(Stream.of("CACHE.FILL", key, token), arguments.stream()).toArray()));
            hasEnded = true;
        } catch (ErrorReply error) {
            if (error.code().equals("NOLEASE")) {
                hasEnded = true;
            } else {
                server.report(error);
                // Others would be refused too. After failures they no longer wait for each other.
                fail();
            }
        } catch (Unavailable error) {
            // The lease has ended with its connection.
        }
    }

    /** Reports a failed load. Returns the value that may be served instead, or null. */
    byte[] fail() {
        try {
            List<Object> reply = Server.await(server.send("CACHE.FAIL", key, token, "GET"));
            hasEnded = true;
            return Values.of(reply);
        } catch (ErrorReply | Unavailable error) {
            return null;
        }
    }

    private void release() {
        hasEnded = true;
        server.send("CACHE.RENEW", key, token, 0).exceptionallyCompose(error -> server.send("CACHE.FAIL", key, token));
    }

    @Override
    public void close() {
        renewals.cancel(false);
        if (!hasEnded) {
            release();
        }
    }
}
