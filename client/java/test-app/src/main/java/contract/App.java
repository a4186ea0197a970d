package contract;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.stream.Collectors;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;

/** A Spring Boot application for tests/contract/README.md. Given ports, it opens its cache at once, with defaults. */
public final class App {
    private static final int READERS = 100;
    /** Times without a unit are milliseconds in Spring too. */
    private static final Map<String, String> PROPERTIES = Map.of(
            "ttl", "shop.ttl",
            "negative-ttl", "larder.cache.negative-ttl",
            "stale", "larder.cache.stale",
            "server-timeout", "larder.cache.server-timeout",
            "local-bytes", "larder.cache.local-size",
            "local-age", "larder.cache.local-age");

    private final PrintStream answers = System.out;
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private final Map<String, CompletableFuture<String>> results = new ConcurrentHashMap<>();
    private volatile ConfigurableApplicationContext context;
    private volatile Shop shop;

    public static void main(String[] ports) throws IOException {
        var app = new App();
        System.setOut(System.err);
        if (ports.length > 0) {
            app.open(List.of(String.join(",", ports), "spring.cache.redis.time-to-live=60s"));
        }
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            List<String> words = List.of(line.split(" "));
            if (words.get(1).equals("result")) {
                app.results.remove(words.get(0)).complete(words.get(2));
            } else {
                app.threads.execute(() -> app.answer(words.get(0), words.get(1), words.subList(2, words.size())));
            }
        }
        System.exit(0);
    }

    private void answer(String id, String verb, List<String> words) {
        try {
            answers.println(id + " " + call(id, verb, words));
        } catch (RuntimeException error) {
            error.printStackTrace();
            answers.println(id + " error");
        }
    }

    private Object call(String id, String verb, List<String> words) {
        String key = words.isEmpty() ? "" : words.get(0);
        switch (verb) {
            case "open" -> open(words);
            case "close" -> context.close();
            case "set" -> shop.set(key, parse(words.get(1)));
            case "delete" -> shop.change(key, () -> null);
            case "invalidate" -> shop.clear();
            default -> {
                return switch (verb) {
                    case "load" -> show(shop.load(key, () -> parse(query(id))));
                    case "later" -> show(shop.loadLater(key, () -> parse(query(id))).join());
                    case "get", "read-through" -> show(shop.get(key));
                    case "burst" -> show(burst(key, Integer.parseInt(words.get(1))));
                    case "page" -> Objects.requireNonNullElse(shop.load(key, () -> findRow(id)), "0");
                    case "write" -> shop.change(key, () -> query(id));
                    default -> throw new IllegalArgumentException("unknown call: " + verb);
                };
            }
        }
        return "ok";
    }

    /** A setting with a dot is a property of Spring. Any other makes this a cache of the scenarios. */
    private void open(List<String> words) {
        Map<String, Object> properties = new HashMap<>();
        properties.put("spring.main.banner-mode", "off");
        properties.put("logging.level.root", "warn");
        String[] ports = words.get(0).split(",");
        if (ports.length > 1) {
            String nodes = Arrays.stream(ports).map(port -> "127.0.0.1:" + port).collect(Collectors.joining(","));
            properties.put("spring.data.redis.cluster.nodes", nodes);
        } else {
            properties.putAll(Map.of("spring.data.redis.host", "127.0.0.1", "spring.data.redis.port", ports[0]));
        }
        for (String word : words.subList(1, words.size())) {
            String[] setting = word.split("=");
            if (setting[0].contains(".")) {
                properties.put(setting[0], setting[1]);
            } else if (PROPERTIES.containsKey(setting[0])) {
                properties.put(PROPERTIES.get(setting[0]), setting[1]);
                properties.putAll(Map.of(
                        "shop.bytes", true, "larder.cache.wait-max", "10m", "larder.cache.fail-evictions", true));
            } else if (word.equals("user=app")) {
                properties.putAll(Map.of("spring.data.redis.username", "app", "spring.data.redis.password", "secret"));
            }
        }
        var application = new SpringApplication(ShopConfiguration.class);
        application.setDefaultProperties(properties);
        context = application.run();
        shop = context.getBean(Shop.class);
    }

    private Object burst(String key, int count) {
        List<CompletableFuture<Object>> readers = new ArrayList<>();
        for (int reader = 0; reader < READERS; reader++) {
            readers.add(CompletableFuture.supplyAsync(() -> {
                Object value = null;
                for (int read = 0; read < count / READERS; read++) {
                    value = shop.load(key, () -> "loaded".getBytes(StandardCharsets.UTF_8));
                }
                return value;
            }, threads));
        }
        return readers.stream().map(CompletableFuture::join).toList().get(READERS - 1);
    }

    /** The version of a row. The database answers 0 if there is none. */
    private String findRow(String id) {
        String version = query(id);
        return version.equals("0") ? null : version;
    }

    private String query(String id) {
        var result = new CompletableFuture<String>();
        results.put(id, result);
        answers.println(id + " query");
        return result.join();
    }

    private static byte[] parse(String word) {
        if (word.equals("error")) {
            throw new IllegalStateException("the loader has failed");
        }
        return word.equals("null") ? null : HexFormat.of().parseHex(word.substring(1));
    }

    private static String show(Object value) {
        byte[] bytes = (byte[]) value;
        return bytes == null ? "null" : "x" + HexFormat.of().formatHex(bytes, 0, Math.min(bytes.length, 64));
    }
}
