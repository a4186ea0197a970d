package larder.spring;

import java.nio.ByteBuffer;
import java.util.Arrays;

/** What an eviction covers: one key, or the keys that match a pattern. */
record Removal(ByteBuffer name, boolean isPattern) {
    static Removal ofKey(byte[] key) {
        return new Removal(ByteBuffer.wrap(key), false);
    }

    static Removal ofPattern(byte[] pattern) {
        return new Removal(ByteBuffer.wrap(pattern), true);
    }

    byte[] bytes() {
        return name.array();
    }

    /** The part of a pattern before its first wildcard or escape. */
    byte[] prefix() {
        int end = 0;
        while (end < bytes().length && "*?[\\".indexOf(bytes()[end]) < 0) {
            end++;
        }
        return Arrays.copyOf(bytes(), end);
    }

    /** Whether the pattern matches all keys with its prefix. */
    boolean isWholePrefix() {
        return prefix().length == bytes().length - 1 && bytes()[bytes().length - 1] == '*';
    }

    /** For a pattern, this may be true of keys that it does not match. */
    boolean mayCover(byte[] key) {
        return isPattern ? Values.hasAt(key, 0, prefix()) : Arrays.equals(key, bytes());
    }
}
