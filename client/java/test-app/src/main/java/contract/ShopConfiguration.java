package contract;

import java.time.Duration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.data.redis.cache.RedisCacheConfiguration;
import org.springframework.data.redis.cache.RedisCacheManager;
import org.springframework.data.redis.cache.RedisCacheWriter;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.serializer.RedisSerializationContext.SerializationPair;

/** Names nothing of Larder's. The adapter arrives by auto-configuration. */
@Configuration(proxyBeanMethods = false)
@EnableAutoConfiguration
@EnableCaching
public class ShopConfiguration {
    @Bean
    Shop shop() {
        return new Shop();
    }

    @Bean
    @ConditionalOnProperty("shop.bytes")
    RedisCacheConfiguration bytes(Environment environment) {
        return RedisCacheConfiguration.defaultCacheConfig()
                .entryTtl(Duration.ofMillis(environment.getRequiredProperty("shop.ttl", Long.class)))
                .serializeValuesWith(SerializationPair.byteArray());
    }

    /** A control. It also shows that the adapter yields to an application's own manager. */
    @Bean
    @ConditionalOnProperty("shop.locking")
    RedisCacheManager locking(RedisConnectionFactory factory) {
        return RedisCacheManager.builder(RedisCacheWriter.lockingRedisCacheWriter(factory)).build();
    }
}
