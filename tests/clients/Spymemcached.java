// Spymemcached.java PORT [USER PASSWORD]: spymemcached with the binary protocol, and without a login also with its default, the text protocol.
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import net.spy.memcached.CASResponse;
import net.spy.memcached.ConnectionFactoryBuilder;
import net.spy.memcached.MemcachedClient;
import net.spy.memcached.auth.AuthDescriptor;
import net.spy.memcached.auth.PlainCallbackHandler;

public class Spymemcached {
    static void check(Object found, Object expected) {
        if (!Objects.equals(found, expected)) throw new AssertionError(found + " instead of " + expected);
    }

    static void use(ConnectionFactoryBuilder options, int port) throws Exception {
        var client = new MemcachedClient(options.build(), List.of(new InetSocketAddress("127.0.0.1", port)));
        Map<String, Object> values =
            Map.of("text", "gr\u00fcn", "number", 7, "list", new ArrayList<>(List.of(1, "two")), "long", "x".repeat(100_000));
        // Writes that queue up are sent in their quiet form.
        var writes = values.entrySet().stream().map(entry -> client.set(entry.getKey(), 100, entry.getValue())).toList();
        for (var write : writes) check(write.get(), true);
        check(client.getBulk("text", "number", "missing", "list", "long"), values);
        check(client.add("text", 0, "other").get(), false);
        check(client.replace("missing", 0, "other").get(), false);
        long cas = client.gets("text").getCas();
        check(client.cas("text", cas, "new"), CASResponse.OK);
        check(client.cas("text", cas, "newer"), CASResponse.EXISTS);
        check(client.append("text", "!").get(), true);
        check(client.touch("text", 50).get(), true);
        check(client.get("text"), "new!");
        check(client.incr("hits", 1, 5), 5L);
        check(client.decr("hits", 2), 3L);
        check(client.delete("text").get(), true);
        check(client.getStats().values().iterator().next().containsKey("curr_items"), true);
        check(client.flush().get(), true);
        check(client.get("hits"), null);
        client.shutdown();
    }

    public static void main(String[] args) {
        // The client's thread would keep a failed program running.
        try {
            int port = Integer.parseInt(args[0]);
            var binary = new ConnectionFactoryBuilder().setProtocol(ConnectionFactoryBuilder.Protocol.BINARY);
            // The default of 2.5 s is too short for a busy machine. It stays for a wrong password, which shows only as a timeout.
            if (args.length == 1 || !args[2].equals("wrong")) binary.setOpTimeout(60_000);
            if (args.length > 1) {
                binary.setAuthDescriptor(new AuthDescriptor(new String[] {"PLAIN"}, new PlainCallbackHandler(args[1], args[2])));
            } else {
                use(new ConnectionFactoryBuilder().setOpTimeout(60_000), port);
            }
            use(binary, port);
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }
}
