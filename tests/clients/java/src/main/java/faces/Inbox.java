package faces;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BiConsumer;

/** The messages of subscriptions that last through all rounds. */
final class Inbox {
    final List<String> channels;
    private final Map<String, List<String>> received = new ConcurrentHashMap<>();

    Inbox(String prefix) {
        channels = Rounds.names(prefix, 6);
        for (String channel : channels) {
            received.put(channel, new CopyOnWriteArrayList<>());
        }
    }

    void add(String channel, String message) {
        received.get(channel).add(message);
    }

    /** Once a probe shows that a subscription is back, each message must arrive exactly once. */
    void checkDelivery(int round, BiConsumer<String, String> publish) throws Exception {
        String probe = "probe:" + round;
        Rounds.eventually(() -> {
            var deaf = new ArrayList<String>();
            for (String channel : channels) {
                if (!received.get(channel).contains(probe)) {
                    deaf.add(channel);
                    publish.accept(channel, probe);
                }
            }
            Rounds.expect("the list of deaf channels", List.of(), deaf);
        });
        List<String> messages = Rounds.names("round" + round, 5);
        for (String channel : channels) {
            for (String message : messages) {
                publish.accept(channel, message);
            }
        }
        for (String channel : channels) {
            Rounds.eventually(() -> Rounds.expect(channel, messages,
                    received.get(channel).stream().filter(messages::contains).sorted().toList()));
        }
    }
}
