package faces;

import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** The checks that Jedis, Lettuce and Redisson share. */
abstract class KeyChecks extends Rounds {
    static final String READ_SCRIPT = "return redis.call('GET', KEYS[1])";
    static final List<String> KEYS = names("key", 100);
    /** Written at the end of a round, and read in the next. */
    static final List<String> KEPT = names("kept", 30);

    final Inbox plain = new Inbox("channel");
    final Inbox sharded = new Inbox("sharded");

    KeyChecks(String[] args) {
        super(args);
    }

    abstract void set(String key, String value);

    abstract String get(String key);

    /** Sets each key to its value and reads it, all in one pipeline. */
    abstract List<?> pipeline(List<String> keys) throws Exception;

    /** Loads READ_SCRIPT, and runs it by its digest for each key. */
    abstract List<?> readByScript(List<String> keys);

    abstract void publish(String channel, String message);

    abstract void publishSharded(String channel, String message);

    abstract Set<String> scan(String pattern);

    abstract void flushAll();

    int staleReadsMax() {
        return 0;
    }

    final String value(String key) {
        return key + "@" + round;
    }

    final List<String> values(List<String> keys) {
        return keys.stream().map(this::value).toList();
    }

    final void checkKeysAndChannels() {
        // A command may fail on a connection that a restart has closed.
        check("reconnect", () -> eventually(() -> {
            for (String key : names("probe", 30)) {
                set(key, "1");
                get(key);
            }
        }));
        check("kept values", () -> {
            for (String key : KEPT) {
                expect(key, round == 0 ? null : key + "@" + (round - 1), get(key));
            }
        });
        check("read after write", () -> {
            int stale = 0;
            for (String key : KEYS) {
                set(key, value(key));
                if (!value(key).equals(get(key))) {
                    stale++;
                }
            }
            if (stale > staleReadsMax()) {
                throw new AssertionError(stale + " of " + KEYS.size() + " reads are stale");
            }
        });
        check("pipeline", () -> expect("the reply", values(names("piped", 30)), pipeline(names("piped", 30))));
        check("scripts", () -> expect("the reply", values(KEYS.subList(0, 30)), readByScript(KEYS.subList(0, 30))));
        check("pub/sub", () -> plain.checkDelivery(round, this::publish));
        check("sharded pub/sub", () -> sharded.checkDelivery(round, this::publishSharded));
        check("SCAN", () -> {
            Set<String> found = scan("key:*");
            expect("the number of keys", KEYS.size(), found.size());
            expect("the set of keys", new HashSet<>(KEYS), found);
        });
    }

    final void checkFlush() {
        check("FLUSHALL", () -> {
            if (isCluster) {
                // It fails while the client still counts a drained node among the primaries.
                eventually(this::flushAll);
            } else {
                flushAll();
            }
            eventually(() -> expect("the number of keys", 0L, KEYS.stream().filter(key -> get(key) != null).count()));
        });
    }

    final void writeKept() {
        check("write", () -> {
            for (String key : KEPT) {
                set(key, value(key));
            }
        });
    }

    @Override
    void runLastRound() {
        checkFlush();
    }
}
