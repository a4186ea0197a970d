package larder.spring;

import org.springframework.data.redis.RedisConnectionFailureException;

/** A node cannot be reached, or serves no keys for now. */
final class Unavailable extends RedisConnectionFailureException {
    private static final long serialVersionUID = 1;

    /** When the outage was noticed, by {@link System#nanoTime}. */
    final long since;

    Unavailable(String message, Throwable cause, long since) {
        super(message, cause);
        this.since = since;
    }
}
