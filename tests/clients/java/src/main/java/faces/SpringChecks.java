package faces;

import faces.SpringApp.People;
import faces.SpringApp.Person;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.cluster.SlotHash;
import io.lettuce.core.cluster.models.partitions.ClusterPartitionParser;
import io.lettuce.core.cluster.models.partitions.RedisClusterNode;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ApplicationContext;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.events.SessionDestroyedEvent;
import org.springframework.session.events.SessionExpiredEvent;

/** Spring Boot with indexed sessions and a Spring Data repository: starts SpringApp, and uses it over HTTP. */
final class SpringChecks extends Rounds {
    private final ApplicationContext app;
    private final HttpClient http = HttpClient.newHttpClient();
    private final RedisClient inspector = RedisClient.create();
    /** The session ids of the previous round's users. */
    private final Map<String, String> sessions = new HashMap<>();

    private SpringChecks(String[] args) {
        super(args);
        app = SpringApplication.run(SpringApp.class, "--server.address=" + HOST, "--server.port=0",
                "--server.tomcat.basedir=.", "--spring.session.data.redis.repository-type=indexed",
                "--spring.data.redis.host=" + HOST,
                isCluster ? "--spring.data.redis.cluster.nodes=" + HOST + ":" + port : "--spring.data.redis.port=" + port);
    }

    public static void main(String[] args) throws Exception {
        new SpringChecks(args).serve();
    }

    @Override
    void runRound() {
        var template = app.getBean(StringRedisTemplate.class);
        check("reconnect", () -> eventually(() -> names("probe", 30).forEach(template::delete)));
        if (isCluster && round == 0) {
            check("events on replicas", this::enableEventsOnReplicas);
        }
        check("kept sessions", this::checkSessions);
        check("logins", () -> checkLogins(round == 0 ? 100 : 20));
        // On a cluster, Spring splits a query by Lettuce's topology, and fails with MOVED until that is refreshed.
        check("repository", isCluster ? () -> eventually(this::checkRepository) : this::checkRepository);
        check("expiry events", this::checkExpiryEvents);
    }

    @Override
    void runLastRound() {
        check("kept sessions", this::checkSessions);
    }

    private String request(String path, String session) throws Exception {
        String address = "http://" + HOST + ":" + app.getEnvironment().getProperty("local.server.port");
        var request = HttpRequest.newBuilder(URI.create(address + path)).timeout(PATIENCE);
        if (session != null) {
            request.header("Cookie", "SESSION=" + Base64.getEncoder().encodeToString(session.getBytes(StandardCharsets.UTF_8)));
        }
        var response = http.send(request.build(), HttpResponse.BodyHandlers.ofString());
        expect("the status of " + path, 200, response.statusCode());
        return response.body();
    }

    private void checkLogins(int count) throws Exception {
        sessions.clear();
        for (String user : names("user" + round, count)) {
            String before = request("/visit?seconds=1800", null);
            sessions.put(user, request("/login?user=" + user, before));
            expect("the session from before the login", "anonymous", request("/account", before));
        }
        checkSessions();
    }

    private void checkSessions() throws Exception {
        var repository = app.getBean(RedisIndexedSessionRepository.class);
        for (var session : sessions.entrySet()) {
            String user = session.getKey();
            expect("the account", user + " with tea", request("/account", session.getValue()));
            expect("the index of " + user, Set.of(session.getValue()), repository.findByPrincipalName(user).keySet());
        }
    }

    private void checkRepository() {
        People people = app.getBean(People.class);
        var all = new ArrayList<Person>();
        for (int i = 0; i < 12; i++) {
            all.add(people.save(new Person("p" + i, "city" + (i + round) % 3, "team" + i % 2)));
        }
        for (Person one : all.subList(0, 6)) {
            var both = all.stream().filter(p -> p.city().equals(one.city()) && p.team().equals(one.team())).toList();
            var either = all.stream().filter(p -> p.city().equals(one.city()) || p.team().equals(one.team())).toList();
            expect("the AND query", Set.copyOf(both), Set.copyOf(people.findByCityAndTeam(one.city(), one.team())));
            expect("the OR query", Set.copyOf(either), Set.copyOf(people.findByCityOrTeam(one.city(), one.team())));
        }
    }

    private void checkExpiryEvents() throws Exception {
        // Events are lost until the listener has subscribed again.
        eventually(() -> expect("a subscription", true, isCluster ? subscribedShard() != null : isSubscribed(port)));
        RedisClusterNode shard = isCluster ? subscribedShard() : null;
        var expected = new ArrayList<String>();
        SpringApp.DESTROYED.clear();
        for (int i = 0; i < 30; i++) {
            String id = request("/visit?seconds=1", null);
            if (!isCluster || shard.hasSlot(SlotHash.getSlot("spring:session:sessions:expires:" + id))) {
                expected.add(id);
            }
        }
        eventually(() -> {
            // A replica reports an expiry as a deletion.
            List<String> ids = SpringApp.DESTROYED.stream()
                    .filter(event -> isCluster || event instanceof SessionExpiredEvent)
                    .map(SessionDestroyedEvent::getSessionId).filter(expected::contains).toList();
            expect("the number of events from " + (isCluster ? shard : "all shards"), expected.size(), ids.size());
            expect("the expired sessions", Set.copyOf(expected), Set.copyOf(ids));
        });
    }

    /** Spring turns keyspace events on only on primaries, but may subscribe on a replica. */
    private void enableEventsOnReplicas() {
        try (var connection = inspector.connect(RedisURI.create(HOST, port))) {
            for (RedisClusterNode node : ClusterPartitionParser.parse(connection.sync().clusterNodes())) {
                if (node.getSlaveOf() != null) {
                    try (var replica = inspector.connect(node.getUri())) {
                        replica.sync().configSet("notify-keyspace-events", "Egx");
                    }
                }
            }
        }
    }

    /** The primary of the shard where Spring has subscribed. Redis Cluster delivers only that shard's events. */
    private RedisClusterNode subscribedShard() {
        try (var connection = inspector.connect(RedisURI.create(HOST, port))) {
            var nodes = ClusterPartitionParser.parse(connection.sync().clusterNodes());
            for (RedisClusterNode node : nodes) {
                if (isSubscribed(node.getUri().getPort())) {
                    return node.getSlaveOf() == null ? node : nodes.getPartitionByNodeId(node.getSlaveOf());
                }
            }
            return null;
        }
    }

    private boolean isSubscribed(int nodePort) {
        try (var connection = inspector.connect(RedisURI.create(HOST, nodePort))) {
            return connection.sync().pubsubNumpat() > 0;
        }
    }
}
