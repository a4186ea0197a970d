package larder.spring;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.util.Arrays;

/** What an eviction covers: one key, or the keys that match a pattern. These all begin with the literal prefix. */
record Removal(ByteBuffer name, ByteBuffer literal) {
    private static final String SPECIAL = "*?[\\";

    static Removal ofKey(byte[] key) {
        return new Removal(ByteBuffer.wrap(key), null);
    }

    /** Spring puts a cache's prefix before the pattern without escaping it. */
    static Removal ofPattern(String cache, byte[] pattern) {
        byte[] wholeCache = Driver.bytes(cache + "::*");
        if (Values.hasAt(pattern, pattern.length - wholeCache.length, wholeCache)) {
            byte[] prefix = Arrays.copyOf(pattern, pattern.length - 1);
            return new Removal(ByteBuffer.wrap(patternOf(prefix)), ByteBuffer.wrap(prefix));
        }
        int end = 0;
        while (end < pattern.length && SPECIAL.indexOf(pattern[end]) < 0) {
            end++;
        }
        return new Removal(ByteBuffer.wrap(pattern), ByteBuffer.wrap(Arrays.copyOf(pattern, end)));
    }

    private static byte[] patternOf(byte[] prefix) {
        var pattern = new ByteArrayOutputStream();
        for (byte each : prefix) {
            if (SPECIAL.indexOf(each) >= 0) {
                pattern.write('\\');
            }
            pattern.write(each);
        }
        pattern.write('*');
        return pattern.toByteArray();
    }

    boolean isPattern() {
        return literal != null;
    }

    byte[] bytes() {
        return name.array();
    }

    byte[] prefix() {
        return literal.array();
    }

    /** Whether the pattern matches all keys with its prefix. */
    boolean isWholePrefix() {
        return Arrays.equals(bytes(), patternOf(prefix()));
    }

    /** For a pattern, this may be true of keys that it does not match. */
    boolean mayCover(byte[] key) {
        return isPattern() ? Values.hasAt(key, 0, prefix()) : Arrays.equals(key, bytes());
    }
}
