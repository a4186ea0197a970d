import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import larder.spring.LarderCacheProperties;
import larder.spring.LarderCacheWriter;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.context.annotation.Bean;
import org.springframework.data.redis.cache.RedisCacheManager;
import org.springframework.data.redis.connection.RedisConnectionFactory;

/** Follows the manual of d857451 for the Spring adapter. Its argument is the port, and it needs {@code java -ea}. */
@EnableAutoConfiguration
@EnableCaching
public class Spring {
    private static final AtomicInteger LOADS = new AtomicInteger();

    public static class Products {
        @Cacheable(cacheNames = "products", sync = true)
        public String find(long id) {
            return "load " + LOADS.incrementAndGet();
        }

        @CacheEvict(cacheNames = "products")
        public void save(long id) {}

        @CacheEvict(cacheNames = "products", allEntries = true)
        public void clear() {}
    }

    @Bean
    Products products() {
        return new Products();
    }

    @Bean
    RedisCacheManager cacheManager(LarderCacheWriter writer) {
        return RedisCacheManager.builder(writer).build();
    }

    public static void main(String[] arguments) {
        var application = new SpringApplication(Spring.class);
        application.setDefaultProperties(
                Map.of("spring.data.redis.host", "127.0.0.1", "spring.data.redis.port", arguments[0]));
        // An unknown setting stops the start. The long timeout is for slow machines.
        String[] settings = {
            "--larder.enabled=true",
            "--larder.cache.negative-ttl=10s",
            "--larder.cache.stale=0",
            "--larder.cache.jitter=0.1",
            "--larder.cache.server-timeout=60s",
            "--larder.cache.wait-max=10s",
            "--larder.cache.load-max=60s",
            "--larder.cache.fail-evictions=true",
            "--larder.cache.local-size=64MB",
            "--larder.cache.local-age=1s",
            "--larder.cache.local-caches=products",
        };
        try (var context = application.run(settings)) {
            var products = context.getBean(Products.class);
            assert products.find(7).equals("load 1");
            assert products.find(7).equals("load 1");
            products.save(7);
            assert products.find(7).equals("load 2");
            products.clear();
            assert products.find(7).equals("load 3");

            var factory = context.getBean(RedisConnectionFactory.class);
            var writer = new LarderCacheWriter(factory, LarderCacheProperties.defaults());
            assert RedisCacheManager.builder(writer).build().getCache("orders").get(1, () -> "tea").equals("tea");
        }
    }
}
