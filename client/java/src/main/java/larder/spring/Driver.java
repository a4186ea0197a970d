package larder.spring;

import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.RedisNode;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.jedis.JedisConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.util.ClassUtils;

/**
 * What differs between Lettuce and Jedis. The cache opens connections of its own, with the application's settings. A
 * lease ends with its connection, and the timeouts and retries of Spring's connections cannot be changed for one call.
 */
interface Driver {
    /** The connections to one node. They open in the background, and stay closed once they have failed. */
    interface Link extends AutoCloseable {
        /** Returns the elements of the reply, or the reply as the only element. Fails with {@link ErrorReply}. */
        CompletableFuture<List<Object>> send(Object... words);

        /** Asks for the keys under a prefix that change. The listener gets null for all, also when the link fails. */
        CompletableFuture<?> track(byte[] prefix, long clientId, Consumer<List<byte[]>> listener);

        boolean isOpen();

        @Override
        void close();
    }

    /** The configured cluster, or null. */
    RedisClusterConfiguration cluster();

    /** The configured sentinels, or null. */
    RedisSentinelConfiguration sentinels();

    /** Null stands for the one configured server. */
    Link open(RedisNode address);

    Link openSentinel(RedisNode address);

    void close();

    static Driver of(RedisConnectionFactory factory, Executor executor) {
        ClassLoader loader = Driver.class.getClassLoader();
        if (ClassUtils.isPresent("io.lettuce.core.RedisClient", loader)
                && factory instanceof LettuceConnectionFactory lettuce) {
            return new LettuceDriver(lettuce, executor);
        }
        if (ClassUtils.isPresent("redis.clients.jedis.Jedis", loader)
                && factory instanceof JedisConnectionFactory jedis) {
            return new JedisDriver(jedis, executor);
        }
        throw new IllegalArgumentException("larder-spring-cache needs the connection factory of Lettuce or Jedis, not "
                + factory.getClass().getName() + "; set larder.enabled=false to keep Spring's writer");
    }

    static byte[] bytes(Object word) {
        return word instanceof byte[] bytes ? bytes : word.toString().getBytes(StandardCharsets.UTF_8);
    }

    static String text(Object element) {
        return element instanceof byte[] bytes ? new String(bytes, StandardCharsets.UTF_8) : String.valueOf(element);
    }

    /** A field of a reply with names and values in turn. */
    static Object field(List<Object> reply, String name) {
        for (int index = 0; index + 1 < reply.size(); index += 2) {
            if (name.equals(text(reply.get(index)))) {
                return reply.get(index + 1);
            }
        }
        return null;
    }
}
