package contract;

import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.CachePut;
import org.springframework.cache.annotation.Cacheable;

/** A service that knows only Spring's annotations. */
public class Shop {
    @Cacheable(cacheNames = "c", key = "#key", sync = true)
    public Object load(String key, Supplier<Object> loader) {
        return loader.get();
    }

    @Cacheable(cacheNames = "c", key = "#key", unless = "#result == null")
    public Object get(String key) {
        return null;
    }

    @Cacheable(cacheNames = "c", key = "#key")
    public CompletableFuture<Object> loadLater(String key, Supplier<Object> loader) {
        return CompletableFuture.supplyAsync(loader);
    }

    @CachePut(cacheNames = "c", key = "#key")
    public Object set(String key, Object value) {
        return value;
    }

    @CacheEvict(cacheNames = "c", key = "#key")
    public Object change(String key, Supplier<Object> update) {
        return update.get();
    }

    @CacheEvict(cacheNames = "c", allEntries = true)
    public void clear() {
    }
}
