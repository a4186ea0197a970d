package larder.spring;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import larder.spring.Driver.Link;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.data.redis.connection.ClusterSlotHashUtil;
import org.springframework.data.redis.connection.RedisClusterNode;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.RedisNode;
import org.springframework.data.redis.connection.convert.Converters;

/**
 * Sends each command to the node of its key. It finds the primaries itself, because the drivers wait for a silent
 * node, by default for a minute, before they accept a new one. The last known primaries serve while nobody answers.
 */
final class Server {
    static final Log LOG = LogFactory.getLog(LarderCacheWriter.class);
    private static final int REDIRECTS_MAX = 5;
    private static final int WARNINGS_MAX = 100;
    private static final long REFRESH_INTERVAL_MS = 5000;
    private static final long MOVE_REFRESH_INTERVAL_MS = 1000;
    private static final long URGENT_REFRESH_INTERVAL_MS = 200;
    private static final long START_MS_MAX = 3000;
    private static final long REPORT_INTERVAL_NANOS = TimeUnit.SECONDS.toNanos(1);

    final ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, Server::newThread);
    /** Never shut down, since closing connections needs it. Its threads end by themselves. */
    final ExecutorService executor = Executors.newCachedThreadPool(Server::newThread);
    final Driver driver;
    final boolean isCluster;

    private final long timeoutMs;
    private final long startedAt = System.nanoTime();
    private final Sentinels sentinels;
    private final Map<RedisNode, Node> nodes = new ConcurrentHashMap<>();
    private final AtomicInteger nextSeed = new AtomicInteger();
    private final Map<Class<?>, Long> reportedAt = new ConcurrentHashMap<>();
    private final Set<String> warnings = ConcurrentHashMap.newKeySet();
    /** The primary outside a cluster. */
    private volatile Node single;
    private volatile Node[] owners = new Node[ClusterSlotHashUtil.SLOT_COUNT];
    private volatile CompletableFuture<?> refresh = CompletableFuture.completedFuture(null);
    private volatile long refreshedAt;
    private volatile boolean mayHaveMoved;

    /** Connects, so that the time for loading classes is not taken for silence. The server may be down. */
    Server(RedisConnectionFactory factory, LarderCacheProperties properties) {
        driver = Driver.of(factory, executor);
        timeoutMs = properties.serverTimeout().toMillis();
        isCluster = driver.cluster() != null;
        sentinels = driver.sentinels() == null ? null : new Sentinels(driver);
        single = isCluster || sentinels != null ? null : new Node(this, null);
        timer.setRemoveOnCancelPolicy(true);
        timer.setRejectedExecutionHandler(new ScheduledThreadPoolExecutor.DiscardPolicy());
        try {
            CompletableFuture<?> first = single == null ? refresh(START_MS_MAX) : once(null, START_MS_MAX, "PING");
            await(first);
        } catch (RuntimeException error) {
            if (error.getCause() instanceof IllegalStateException) {
                close();
                throw new IllegalStateException("larder-spring-cache needs a started factory for one server, for "
                        + "Sentinel or for a cluster; set larder.enabled=false to keep Spring's writer", error);
            }
            LOG.debug("the cache server has not answered at the start", error);
        }
        long tickMs = timeoutMs / Node.TICKS_PER_TIMEOUT;
        timer.scheduleWithFixedDelay(() -> tick(tickMs), tickMs, tickMs, TimeUnit.MILLISECONDS);
    }

    static Thread newThread(Runnable work) {
        var thread = new Thread(work, "larder-cache");
        thread.setDaemon(true);
        return thread;
    }

    /** Waits even if the thread is interrupted. Every request ends by itself, and a lease must not be left behind. */
    static <T> T await(CompletableFuture<T> future) {
        try {
            return future.join();
        } catch (CompletionException error) {
            throw error.getCause() instanceof RuntimeException cause ? cause : error;
        }
    }

    /** Null if no primary is known for the key. */
    Node nodeOf(byte[] key) {
        return isCluster ? owners[ClusterSlotHashUtil.calculateSlot(key)] : single;
    }

    List<Node> primaries() {
        return Arrays.stream(isCluster ? owners : new Node[] {single}).filter(Objects::nonNull).distinct().toList();
    }

    /** Runs a command on the node of its first argument. It fails with {@link ErrorReply} or {@link Unavailable}. */
    CompletableFuture<List<Object>> send(Object... words) {
        return send(nodeOf((byte[]) words[1]), words, REDIRECTS_MAX);
    }

    private CompletableFuture<List<Object>> send(Node node, Object[] words, int redirects) {
        byte[] key = (byte[]) words[1];
        if (node == null || redirects == 0) {
            return CompletableFuture.failedFuture(unknownPrimary());
        }
        return !isCluster ? node.send(key, words) : node.send(key, words).exceptionallyCompose(error -> {
            if (!(ErrorReply.unwrap(error) instanceof ErrorReply reply) || !reply.code().matches("MOVED|ASK")) {
                return CompletableFuture.failedFuture(error);
            }
            String target = reply.getMessage().split(" ")[2];
            int colon = target.lastIndexOf(':');
            String host = colon == 0 ? node.address.getHost() : target.substring(0, colon);
            var address = new RedisNode(host, Integer.parseInt(target.substring(colon + 1)));
            if (reply.code().equals("ASK")) {
                Link link = driver.open(address);
                return limited(link, timeoutMs, link.send("ASKING").thenCompose(ok -> link.send(words)));
            }
            Node owner = nodeAt(address);
            owners[ClusterSlotHashUtil.calculateSlot(key)] = owner;
            return send(owner, words, redirects - 1);
        });
    }

    Unavailable unknownPrimary() {
        return new Unavailable("the cache server is down: no primary is known", null, startedAt);
    }

    /** Runs a command on a connection of its own, which holds up no other. */
    CompletableFuture<List<Object>> once(RedisNode address, long limitMs, Object... words) {
        Link link = driver.open(address);
        return limited(link, limitMs, link.send(words));
    }

    private CompletableFuture<List<Object>> limited(Link link, long limitMs, CompletableFuture<List<Object>> reply) {
        long sentAt = System.nanoTime();
        return reply.orTimeout(limitMs, TimeUnit.MILLISECONDS).handle((elements, error) -> {
            link.close();
            Throwable cause = ErrorReply.unwrap(error);
            if (ErrorReply.isRefusal(cause)) {
                throw (RuntimeException) cause;
            }
            if (cause != null) {
                String reason = cause instanceof TimeoutException ? "no reply in " + limitMs + " ms" : reasonOf(cause);
                throw new Unavailable("the cache server is down: " + reason, cause, sentAt);
            }
            return elements;
        });
    }

    private Node nodeAt(RedisNode address) {
        return nodes.computeIfAbsent(address, known -> new Node(this, known));
    }

    /** Makes the next look at the cluster come sooner. */
    void expectMoves() {
        mayHaveMoved = true;
    }

    private void tick(long tickMs) {
        if (!isCluster && sentinels == null) {
            single.tick(tickMs);
            return;
        }
        // After a planned failover, the old primary accepts evictions for seconds, and they are lost with it.
        boolean isUrgent = sentinels != null || owners[0] == null;
        for (Node node : nodes.values()) {
            node.tick(tickMs);
            isUrgent |= node.isDown();
        }
        long ageMs = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - refreshedAt);
        long calmIntervalMs = mayHaveMoved ? MOVE_REFRESH_INTERVAL_MS : REFRESH_INTERVAL_MS;
        if (refresh.isDone() && ageMs >= (isUrgent ? URGENT_REFRESH_INTERVAL_MS : calmIntervalMs)) {
            mayHaveMoved = false;
            refresh = refresh(2 * timeoutMs);
        }
    }

    private CompletableFuture<?> refresh(long limitMs) {
        refreshedAt = System.nanoTime();
        CompletableFuture<?> found = isCluster ? askCluster(limitMs) : askSentinel(limitMs);
        return found.whenComplete((done, error) -> {
            // At the start, the next address may still answer.
            boolean hasStarted = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - startedAt) > START_MS_MAX;
            if (error != null && hasStarted && primaries().isEmpty()) {
                report(new Unavailable("no primary of the cache is known: " + reasonOf(error), error, startedAt));
            }
        });
    }

    /** A sentinel may have missed a failover. So its primary must answer as one, or the next sentinel is asked. */
    private CompletableFuture<?> askSentinel(long limitMs) {
        return sentinels.findPrimary(limitMs).thenCompose(address -> {
            if (single != null && address.equals(single.address) && !single.isDown()) {
                return CompletableFuture.completedFuture(null);
            }
            return once(address, limitMs, "HELLO").thenAccept(hello -> {
                if (!Driver.text(Driver.field(hello, "role")).equals("master")) {
                    throw new ErrorReply("ERR the sentinel names " + address + ", which is a replica");
                }
                single = nodeAt(address);
            });
        }).whenComplete((done, error) -> {
            if (error != null) {
                sentinels.close();
            }
        });
    }

    /** Asks the known nodes in turn, and the configured ones if none of those is up. */
    private CompletableFuture<?> askCluster(long limitMs) {
        var seeds = new ArrayList<>(primaries().stream().filter(node -> !node.isDown()).map(up -> up.address).toList());
        if (seeds.isEmpty()) {
            seeds.addAll(driver.cluster().getClusterNodes());
            seeds.addAll(nodes.keySet());
        }
        RedisNode seed = seeds.get(Math.floorMod(nextSeed.getAndIncrement(), seeds.size()));
        return once(seed, limitMs, "CLUSTER", "NODES").thenAccept(reply -> {
            Node[] found = owners.clone();
            for (RedisClusterNode node : Converters.toSetOfRedisClusterNodes(Driver.text(reply.get(0)).strip())) {
                String host = node.hasValidHost() ? node.getHost() : seed.getHost();
                Node owner = nodeAt(new RedisNode(host, node.getPort()));
                for (int slot : node.getSlotRange().getSlotsArray()) {
                    found[slot] = node.isMaster() ? owner : found[slot];
                }
            }
            owners = found;
        });
    }

    /** A driver's own message may hide a wrong password. */
    static String reasonOf(Throwable error) {
        return NestedExceptionUtils.getMostSpecificCause(error).toString();
    }

    /** Logs an error that no caller sees, at most once a second for each kind. */
    void report(Throwable error) {
        Throwable cause = ErrorReply.unwrap(error);
        long now = System.nanoTime();
        Long last = reportedAt.get(cause.getClass());
        if (last == null || now - last > REPORT_INTERVAL_NANOS) {
            reportedAt.put(cause.getClass(), now);
            LOG.warn(cause.getMessage());
        }
    }

    void warnOnce(String message) {
        if (warnings.size() < WARNINGS_MAX && warnings.add(message)) {
            LOG.warn(message);
        }
    }

    boolean isClosed() {
        return timer.isShutdown();
    }

    void close() {
        timer.shutdownNow();
        primaries().forEach(Node::close);
        nodes.values().forEach(Node::close);
        if (sentinels != null) {
            sentinels.close();
        }
        driver.close();
    }
}
