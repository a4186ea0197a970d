package larder.spring;

import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.data.redis.cache.RedisCacheWriter;
import org.springframework.data.redis.connection.RedisConnectionFactory;

/** Gives the cache manager of Spring Boot a {@link LarderCacheWriter}. An application's own manager stays as it is. */
@AutoConfiguration
@ConditionalOnClass(RedisCacheWriter.class)
@ConditionalOnProperty(name = "larder.enabled", matchIfMissing = true)
@EnableConfigurationProperties(LarderCacheProperties.class)
public class LarderCacheAutoConfiguration {
    @Bean
    @Lazy
    @ConditionalOnMissingBean
    LarderCacheWriter larderCacheWriter(RedisConnectionFactory factory, LarderCacheProperties properties) {
        return new LarderCacheWriter(factory, properties);
    }

    /** For Spring Boot 3. */
    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(org.springframework.boot.autoconfigure.cache.RedisCacheManagerBuilderCustomizer.class)
    static class Boot3 {
        @Bean
        org.springframework.boot.autoconfigure.cache.RedisCacheManagerBuilderCustomizer larderCacheCustomizer(
                ObjectProvider<LarderCacheWriter> writer) {
            return builder -> builder.cacheWriter(writer.getObject());
        }
    }

    /** For Spring Boot 4. */
    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(org.springframework.boot.cache.autoconfigure.RedisCacheManagerBuilderCustomizer.class)
    static class Boot4 {
        @Bean
        org.springframework.boot.cache.autoconfigure.RedisCacheManagerBuilderCustomizer larderCacheCustomizer(
                ObjectProvider<LarderCacheWriter> writer) {
            return builder -> builder.cacheWriter(writer.getObject());
        }
    }
}
