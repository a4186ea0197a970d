//! Results and errors of `struct`.

use super::check;

#[test]
fn values_are_packed_by_the_format() {
    check(&[
        (
            "struct.pack('bBhHiIlLT', -1, 2, -3, 4, -5, 6, -7, 8, 9)",
            r"'\xff\x02\xfd\xff\x04\x00\xfb\xff\xff\xff\x06\x00\x00\x00\xf9\xff\xff\xff\xff\xff\xff\xff\x08\x00\x00\x00\x00\x00\x00\x00\x09\x00\x00\x00\x00\x00\x00\x00'",
        ),
        (
            "struct.pack('>hil', 1, 2, 3), struct.pack('>h<h', 1, 1)",
            r"'\x00\x01\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x03', '\x00\x01\x01\x00'",
        ),
        (
            "struct.pack('i1i3i5>i3', 1, -2, 3, 4), struct.pack('i0', 1), struct.pack('i10', -1)",
            r"'\x01\xfe\xff\xff\x03\x00\x00\x00\x00\x00\x00\x04', '', '\xff\xff\xff\xff\xff\xff\xff\xff\x00\x00'",
        ),
        (
            "struct.pack('fd', 1.5, 0.1), struct.pack('>fd', 1.5, 0.1)",
            r"'\x00\x00\xc0?\x9a\x99\x99\x99\x99\x99\xb9?', '?\xc0\x00\x00?\xb9\x99\x99\x99\x99\x99\x9a'",
        ),
        (
            r"struct.pack('sc2cc0x', 'a\0b', 'abc', 'abc', 'abc'), struct.pack('s', 12)",
            r"'a\x00b\x00abaabc\x00', '12\x00'",
        ),
        (
            "struct.pack('bi', 1, 2), struct.pack('!bi', 1, 2), struct.pack('!2bi', 1, 2), struct.pack('!4i3', 1)",
            r"'\x01\x02\x00\x00\x00', '\x01\x00\x00\x00\x02\x00\x00\x00', '\x01\x00\x02\x00\x00\x00', '\x00\x00\x01\x00\x00'",
        ),
        (
            "struct.pack('b', 300), struct.pack('b', 1.9), struct.pack('I', -1), struct.pack('L', 2^64), struct.pack('L', 2^63), struct.pack('L', 0/0)",
            r"',', '\x01', '\xff\xff\xff\xff', '\x00\x00\x00\x00\x00\x00\x00\x00', '\x00\x00\x00\x00\x00\x00\x00\x80', '\x00\x00\x00\x00\x00\x00\x00\x80'",
        ),
        (r"struct.pack('i\0x', 1), struct.pack(' i ', 1, 2)", r"'\x01\x00\x00\x00', '\x01\x00\x00\x00'"),
    ]);
}

#[test]
fn invalid_arguments_are_rejected() {
    check(&[
        ("struct.pack()", "error: bad argument #1 to 'pack' (string expected, got no value)"),
        ("struct.pack('bi', 1)", "error: bad argument #3 to 'pack' (number expected, got nil)"),
        ("struct.pack('b', 'x')", "error: bad argument #2 to 'pack' (number expected, got string)"),
        ("struct.pack('c4', 'abc')", "error: bad argument #3 to 'pack' (string too short)"),
        ("struct.pack('z', 1)", "error: bad argument #1 to 'pack' (invalid format option 'z')"),
        (r"struct.pack('\200', 1)", r"error: bad argument #1 to 'pack' (invalid format option '\xc8')"),
        ("struct.pack('!3b', 1)", "error: alignment 3 is not a power of 2"),
        ("struct.pack('i33', 1)", "error: integral size 33 is larger than limit of 32"),
        ("struct.pack('i2147483648', 1)", "error: integral size overflow"),
    ]);
}

#[test]
fn values_are_unpacked_by_the_format() {
    check(&[
        (r"struct.unpack('bBhH', '\255\255\255\255\255\255')", "-1, 255, -1, 65535, 7"),
        (r"struct.unpack('iIlL', ('\255'):rep(24))", "-1, 4294967295, -1, 1.8446744073709552e+19, 25"),
        (r"struct.unpack('>h<hi3I3', '\1\2\1\2\254\255\255\254\255\255')", "258, 513, -2, 16777214, 11"),
        (r"struct.unpack('i9', '\200\0\0\0\0\0\0\0\0'), struct.unpack('>i10', '\1\1\0\0\0\0\0\0\0\9')", "-56, 9, 11"),
        ("struct.unpack('f>f', struct.pack('f>f', 1.5, -2.5))", "1.5, -2.5, 9"),
        (r"struct.unpack('sxc2c', 'abc\0-defg')", "'abc', 'de', 'f', 9"),
        (r"struct.unpack('Bc0b', '\2abc'), struct.unpack('c1c0', '2abc')", "'ab', 'ab', 4"),
        (
            r"struct.unpack('!4bi', '\1\0\0\0\2\0\0\0'), struct.unpack('b', 'ab', 2), struct.unpack('', '', 7)",
            "1, 98, 7",
        ),
    ]);
}

#[test]
fn short_data_is_rejected() {
    check(&[
        ("struct.unpack('b')", "error: bad argument #2 to 'unpack' (string expected, got no value)"),
        ("struct.unpack('bb', 'a')", "error: bad argument #2 to 'unpack' (data string too short)"),
        ("struct.unpack('b', 'a', 0)", "error: bad argument #3 to 'unpack' (offset must be 1 or greater)"),
        ("struct.unpack('b', 'a', -1)", "error: bad argument #2 to 'unpack' (data string too short)"),
        ("struct.unpack('s', 'abc')", "error: unfinished string in data"),
        ("struct.unpack('c0', 'abc')", "error: format 'c0' needs a previous size"),
        (r"struct.unpack('bc0', '\255abc')", "error: bad argument #2 to 'unpack' (data string too short)"),
        ("struct.unpack(('b'):rep(9000), ('a'):rep(9000))", "error: stack overflow (too many results)"),
    ]);
}

#[test]
fn size_adds_fixed_sizes() {
    check(&[
        (
            "struct.size('bhilfdxc5'), struct.size('!bl'), struct.size('!16bi8'), struct.size(''), struct.size('z')",
            "33, 16, 16, 0, 0",
        ),
        ("struct.size('s')", "error: bad argument #1 to 'size' (option 's' has no fixed size)"),
        ("struct.size('c0')", "error: bad argument #1 to 'size' (option 'c0' has no fixed size)"),
        ("struct.size('@')", "error: bad argument #1 to 'size' (invalid format option '@')"),
    ]);
}
