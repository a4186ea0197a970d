package larder.spring;

import java.time.Duration;
import java.util.Objects;
import java.util.Set;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.util.unit.DataSize;

/**
 * The settings under {@code larder.cache}. A null stands for the default. TTLs, prefixes and serializers are Spring's.
 *
 * @param negativeTtl how long a loader's null is cached, at most the cache's TTL
 * @param stale how long an expired value is served while one caller reloads it, or after that fails
 * @param jitter each loaded value's TTL is shortened at random by up to this fraction
 * @param serverTimeout the silence that counts as an outage
 * @param waitMax the longest wait for another caller's load
 * @param loadMax how long a loader may hold its key
 * @param failEvictions whether an eviction throws if the server has not confirmed it
 * @param localSize the size of the local copies, or 0 for none
 * @param localAge how long after its request a local copy may be used, even if its invalidation is lost
 * @param localCaches the names of the caches with local copies, or none for all
 */
@ConfigurationProperties(prefix = "larder.cache", ignoreUnknownFields = false)
public record LarderCacheProperties(
        Duration negativeTtl,
        Duration stale,
        Double jitter,
        Duration serverTimeout,
        Duration waitMax,
        Duration loadMax,
        boolean failEvictions,
        DataSize localSize,
        Duration localAge,
        Set<String> localCaches) {

    /** Applies the defaults, and throws an {@link IllegalArgumentException} for an invalid setting. */
    public LarderCacheProperties {
        negativeTtl = checked("negative-ttl", negativeTtl, 10_000, 1);
        stale = checked("stale", stale, 0, 0);
        serverTimeout = checked("server-timeout", serverTimeout, 500, 10);
        waitMax = checked("wait-max", waitMax, 10_000, 0);
        loadMax = checked("load-max", loadMax, 60_000, 1);
        localAge = checked("local-age", localAge, 1000, 1);
        jitter = Objects.requireNonNullElse(jitter, 0.1);
        localSize = Objects.requireNonNullElse(localSize, DataSize.ofBytes(0));
        localCaches = localCaches == null ? Set.of() : Set.copyOf(localCaches);
        if (!(jitter >= 0 && jitter < 1)) {
            throw new IllegalArgumentException("jitter must be at least 0 and less than 1, not " + jitter);
        }
        if (localSize.isNegative() || localSize.toBytes() == 0 && !localCaches.isEmpty()) {
            throw new IllegalArgumentException("local copies need a positive local-size, such as 64MB");
        }
    }

    /** All settings at their defaults. */
    public static LarderCacheProperties defaults() {
        return new LarderCacheProperties(null, null, null, null, null, null, false, null, null, null);
    }

    private static Duration checked(String name, Duration time, long defaultMs, long minMs) {
        if (time != null && (time.compareTo(Duration.ofMillis(minMs)) < 0 || time.toDays() > 36_500)) {
            throw new IllegalArgumentException(name + " must be from " + minMs + " ms to 100 years, not " + time);
        }
        return time == null ? Duration.ofMillis(defaultMs) : time;
    }
}
