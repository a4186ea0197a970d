package larder.spring;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import org.springframework.cache.support.NullValue;
import org.springframework.data.redis.serializer.RedisSerializer;

/** How values are stored. All of Larder's clients share the format: see docs/reference/adapters.md. */
final class Values {
    /** What Spring caches for null, whatever the serializer. */
    static final byte[] NULL = RedisSerializer.java().serialize(NullValue.INSTANCE);
    /** What the other clients store for it. */
    private static final byte[] ABSENT = "\0absent".getBytes(StandardCharsets.UTF_8);
    private static final byte[] ESCAPE = "\0value".getBytes(StandardCharsets.UTF_8);

    private Values() {
    }

    static byte[] escape(byte[] value) {
        if (!needsEscape(value, value.length)) {
            return value;
        }
        byte[] stored = Arrays.copyOf(value, value.length + ESCAPE.length);
        System.arraycopy(ESCAPE, 0, stored, value.length, ESCAPE.length);
        return stored;
    }

    /** The value in a reply, or null. */
    static byte[] of(List<Object> reply) {
        return reply.isEmpty() || reply.get(0) == null ? null : unescape((byte[]) reply.get(0));
    }

    static byte[] unescape(byte[] stored) {
        if (Arrays.equals(stored, ABSENT)) {
            return NULL;
        }
        int length = stored.length - ESCAPE.length;
        return hasAt(stored, length, ESCAPE) && needsEscape(stored, length) ? Arrays.copyOf(stored, length) : stored;
    }

    static boolean hasAt(byte[] bytes, int start, byte[] part) {
        int end = start + part.length;
        return start >= 0 && end <= bytes.length && Arrays.equals(bytes, start, end, part, 0, part.length);
    }

    private static boolean needsEscape(byte[] value, int length) {
        if (length >= 2 && value[0] == 0 && value[1] == 0) {
            return true;
        }
        int end = length;
        while (hasAt(value, end - ESCAPE.length, ESCAPE)) {
            end -= ESCAPE.length;
        }
        return end == ABSENT.length && hasAt(value, 0, ABSENT);
    }
}
