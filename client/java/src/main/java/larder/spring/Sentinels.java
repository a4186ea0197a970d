package larder.spring;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import larder.spring.Driver.Link;
import org.springframework.data.redis.connection.RedisNode;

/** Asks one sentinel for the primary until its link is closed, and then the next. It has one question at a time. */
final class Sentinels {
    private final Driver driver;
    private final List<RedisNode> addresses;
    private int next;
    private volatile Link link;

    Sentinels(Driver driver) {
        this.driver = driver;
        addresses = List.copyOf(driver.sentinels().getSentinels());
    }

    CompletableFuture<RedisNode> findPrimary(long limitMs) {
        if (link == null || !link.isOpen()) {
            link = driver.openSentinel(addresses.get(next));
            next = (next + 1) % addresses.size();
        }
        String name = driver.sentinels().getMaster().getName();
        return link.send("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name).thenApply(reply -> {
            if (reply.size() != 2) {
                throw new ErrorReply("ERR the sentinel knows no primary called " + name);
            }
            return new RedisNode(Driver.text(reply.get(0)), Integer.parseInt(Driver.text(reply.get(1))));
        }).orTimeout(limitMs, TimeUnit.MILLISECONDS);
    }

    void close() {
        if (link != null) {
            link.close();
        }
    }
}
