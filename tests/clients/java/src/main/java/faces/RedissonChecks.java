package faces;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RFuture;
import org.redisson.api.RLocalCachedMap;
import org.redisson.api.RLock;
import org.redisson.api.RMap;
import org.redisson.api.RScript;
import org.redisson.api.RedissonClient;
import org.redisson.api.options.KeysScanOptions;
import org.redisson.api.options.LocalCachedMapOptions;
import org.redisson.config.Config;

/** Redisson instances that share locks, maps and topics. On a cluster they read from replicas. */
final class RedissonChecks extends KeyChecks {
    /** The only setting that is not a default. Locks are renewed after a third of it. */
    private static final long WATCHDOG_MILLIS = 9000;

    private final RedissonClient client = connect();
    private final RedissonClient other = connect();
    private final Inbox reliable = new Inbox("reliable");
    private final List<RLock> held = names("held", 6).stream().map(client::getLock).toList();
    private final List<RLocalCachedMap<String, String>> written = localCachedMaps(client);
    /** The instance with the subscriptions that are sharded on a cluster: topics, local caches and lock waiters. */
    private RedissonClient follower = connect();
    private List<RLocalCachedMap<String, String>> cached;

    private RedissonChecks(String[] args) {
        super(args);
    }

    public static void main(String[] args) throws Exception {
        new RedissonChecks(args).serve();
    }

    private RedissonClient connect() {
        var config = new Config().setLockWatchdogTimeout(WATCHDOG_MILLIS);
        String address = "redis://" + HOST + ":" + port;
        if (isCluster) {
            config.useClusterServers().addNodeAddress(address);
        } else {
            config.useSingleServer().setAddress(address);
        }
        return Redisson.create(config);
    }

    private static List<RLocalCachedMap<String, String>> localCachedMaps(RedissonClient instance) {
        return names("local", 6).stream()
                .map(name -> instance.getLocalCachedMap(LocalCachedMapOptions.<String, String>name(name)))
                .toList();
    }

    private void subscribe() {
        for (String name : plain.channels) {
            other.getTopic(name).addListener(String.class, (channel, message) -> plain.add(name, message));
        }
        for (String name : reliable.channels) {
            other.getReliableTopic(name).addListener(String.class, (channel, message) -> reliable.add(name, message));
        }
    }

    private void subscribeSharded() {
        cached = localCachedMaps(follower);
        for (String name : sharded.channels) {
            follower.getShardedTopic(name).addListener(String.class, (channel, message) -> sharded.add(name, message));
        }
    }

    @Override
    void runRound() {
        if (round == 0) {
            check("held locks", () -> held.forEach(RLock::lock));
            check("subscribe", this::subscribe);
            check("subscribe sharded", this::subscribeSharded);
        } else if (isCluster && (step.equals("join") || step.equals("drain"))) {
            // Redisson loses sharded subscriptions when Redis Cluster moves their slots.
            follower.shutdown();
            follower = connect();
            check("subscribe sharded", this::subscribeSharded);
        }
        long began = System.currentTimeMillis();
        checkKeysAndChannels();
        check("maps", this::checkMaps);
        check("local cached maps", this::checkLocalCachedMaps);
        check("reliable topics",
                () -> reliable.checkDelivery(round, (name, message) -> client.getReliableTopic(name).publish(message)));
        check("lock waiters", this::checkWaiters);
        check("held locks", () -> checkRenewedSince(began));
        writeKept();
    }

    @Override
    void runLastRound() {
        check("held locks", () -> held.forEach(RLock::unlock));
        checkFlush();
    }

    private void checkMaps() throws Exception {
        for (String name : names("map", 6)) {
            RMap<String, String> map = client.getMap(name);
            var expected = new HashMap<String, String>();
            for (String field : names("field", 3)) {
                map.put(field, value(field));
                expected.put(field, value(field));
            }
            eventually(() -> expect(name, expected, other.getMap(name).readAllMap()));
            // Both reads are scripts.
            expect("containsValue", true, map.containsValue(value("field:0")));
            client.getMapCache("expiring:" + name).put("field", value(name), 1, TimeUnit.HOURS);
            eventually(() -> expect(name, Map.of("field", value(name)), other.getMapCache("expiring:" + name).readAllMap()));
        }
    }

    private void checkLocalCachedMaps() throws Exception {
        for (int i = 0; i < written.size(); i++) {
            var writer = written.get(i);
            var reader = cached.get(i);
            // Invalidations during a reconnect are lost, so the first write is repeated.
            eventually(() -> {
                String previous = reader.get("field");
                writer.put("field", value("first"));
                expect(reader.getName(), value("first"), previous);
            });
            writer.put("field", value("second"));
            eventually(() -> expect(reader.getName(), value("second"), reader.get("field")));
        }
    }

    /** A waiter that misses the unlock message sleeps for the rest of the lease. */
    private void checkWaiters() throws Exception {
        long waiter = 1_000_000;
        for (String name : names("contended" + round, 6)) {
            RLock lock = client.getLock(name);
            lock.lock(60, TimeUnit.SECONDS);
            RFuture<Void> acquired = follower.getLock(name).lockAsync(60, TimeUnit.SECONDS, waiter);
            // Nothing tells when the waiter has subscribed and made its second attempt.
            Thread.sleep(100);
            expect("a second holder of " + name, false, acquired.isDone());
            lock.unlock();
            acquired.get(3, TimeUnit.SECONDS);
            follower.getLock(name).unlockAsync(waiter).get();
        }
    }

    private void checkRenewedSince(long millis) throws Exception {
        for (RLock lock : held) {
            expect("holding " + lock.getName(), true, lock.isHeldByCurrentThread());
            eventually(() -> {
                long renewed = System.currentTimeMillis() + lock.remainTimeToLive() - WATCHDOG_MILLIS;
                expect("a renewal of " + lock.getName(), true, renewed > millis);
            });
            expect("a second holder of " + lock.getName(), false, other.getLock(lock.getName()).tryLock());
        }
    }

    /** A Redis replica also loses the race against a read now and then. */
    @Override
    int staleReadsMax() {
        return isCluster ? 2 : 0;
    }

    @Override
    void set(String key, String value) {
        client.getBucket(key).set(value);
    }

    @Override
    String get(String key) {
        return client.<String>getBucket(key).get();
    }

    @Override
    List<?> pipeline(List<String> keys) throws Exception {
        var writes = client.createBatch();
        var reads = client.createBatch();
        var replies = new ArrayList<RFuture<String>>();
        for (String key : keys) {
            writes.getBucket(key).setAsync(value(key));
            replies.add(reads.<String>getBucket(key).getAsync());
        }
        writes.execute();
        reads.execute();
        return replies.stream().map(reply -> reply.toCompletableFuture().join()).toList();
    }

    @Override
    List<?> readByScript(List<String> keys) {
        RScript script = client.getScript();
        String digest = script.scriptLoad(READ_SCRIPT);
        return keys.stream()
                .map(key -> script.<String>evalSha(key, RScript.Mode.READ_ONLY, digest, RScript.ReturnType.VALUE, List.of(key)))
                .toList();
    }

    @Override
    void publish(String channel, String message) {
        client.getTopic(channel).publish(message);
    }

    @Override
    void publishSharded(String channel, String message) {
        client.getShardedTopic(channel).publish(message);
    }

    @Override
    Set<String> scan(String pattern) {
        return new HashSet<>(client.getKeys().getKeysStream(KeysScanOptions.defaults().pattern(pattern)).toList());
    }

    @Override
    void flushAll() {
        client.getKeys().flushall();
    }
}
