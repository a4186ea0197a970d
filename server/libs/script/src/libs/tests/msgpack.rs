//! Results and errors of `cmsgpack`.

use super::check;

#[test]
fn values_are_packed_in_few_bytes() {
    check(&[
        ("cmsgpack.pack(nil, true, false, '', 'abc', cjson.null, type)", r"'\xc0\xc3\xc2\xa0\xa3abc\xc0\xc0'"),
        (
            "cmsgpack.pack(0, 127, 128, 255, 256, 65535, 65536, 2^32 - 1, 2^32, 2^53)",
            r"'\x00\x7f\xcc\x80\xcc\xff\xcd\x01\x00\xcd\xff\xff\xce\x00\x01\x00\x00\xce\xff\xff\xff\xff\xcf\x00\x00\x00\x01\x00\x00\x00\x00\xcf\x00 \x00\x00\x00\x00\x00\x00'",
        ),
        (
            "cmsgpack.pack(-1, -32, -33, -128, -129, -2^15, -2^15 - 1, -2^31, -2^31 - 1, -2^63)",
            r"'\xff\xe0\xd0\xdf\xd0\x80\xd1\xff\x7f\xd1\x80\x00\xd2\xff\xff\x7f\xff\xd2\x80\x00\x00\x00\xd3\xff\xff\xff\xff\x7f\xff\xff\xff\xd3\x80\x00\x00\x00\x00\x00\x00\x00'",
        ),
        (
            "cmsgpack.pack(1.5, 0.1, 1/0, 2^63, 2^64, -0.0)",
            r"'\xca?\xc0\x00\x00\xcb?\xb9\x99\x99\x99\x99\x99\x9a\xca\x7f\x80\x00\x00\xca_\x00\x00\x00\xca_\x80\x00\x00\x00'",
        ),
        (
            "cmsgpack.pack(('a'):rep(31)):sub(1, 2), cmsgpack.pack(('a'):rep(32)):sub(1, 3), cmsgpack.pack(('a'):rep(256)):sub(1, 4), cmsgpack.pack(('a'):rep(65536)):sub(1, 6)",
            r"'\xbfa', '\xd9 a', '\xda\x01\x00a', '\xdb\x00\x01\x00\x00a'",
        ),
        (
            "cmsgpack.pack({}, {1, 2}, {a = 1}, {1, nil, 3}, {[0] = 1}, {[1.5] = 1}, {[true] = {}})",
            r"'\x90\x92\x01\x02\x81\xa1a\x01\x82\x01\x01\x03\x03\x81\x00\x01\x81\xca?\xc0\x00\x00\x01\x81\xc3\x90'",
        ),
        (
            "cmsgpack.pack({1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16})",
            r"'\xdc\x00\x10\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10'",
        ),
        (
            "(function() local t = {} t[1] = t return cmsgpack.pack(t) end)()",
            r"'\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\xc0'",
        ),
        ("cmsgpack.pack()", "error: bad argument #0 to 'pack' (MessagePack pack needs input.)"),
    ]);
}

#[test]
fn all_values_are_unpacked() {
    check(&[
        (
            r"cmsgpack.unpack('\1\255\204\200\205\1\2\206\255\255\255\255\208\128\209\128\0\210\128\0\0\0')",
            "1, -1, 200, 258, 4294967295, -128, -32768, -2147483648",
        ),
        (
            r"cmsgpack.unpack('\207\255\255\255\255\255\255\255\255\211\255\255\255\255\255\255\255\254\202\63\192\0\0\203\63\240\0\0\0\0\0\0')",
            "-1, -2, 1.5, 1",
        ),
        (r"cmsgpack.unpack('\192\194\195\161a\217\1b\218\0\1c\219\0\0\0\1d')", "nil, false, true, 'a', 'b', 'c', 'd'"),
        (
            r"cmsgpack.unpack('\146\1\144\129\161a\2\220\0\1\3\221\0\0\0\1\4\222\0\1\5\6\223\0\0\0\1\7\8')",
            "{[1]=1, [2]={}}, {['a']=2}, {[1]=3}, {[1]=4}, {[5]=6}, {[7]=8}",
        ),
        ("cmsgpack.unpack(''), cmsgpack.unpack(1)", "nil, 49"),
    ]);
}

#[test]
fn invalid_input_is_rejected() {
    check(&[
        ("cmsgpack.unpack()", "error: bad argument #1 to 'unpack' (string expected, got no value)"),
        (r"cmsgpack.unpack('\1\193')", "error: Bad data format in input."),
        (r"cmsgpack.unpack('\196\1a')", "error: Bad data format in input."),
        (r"cmsgpack.unpack('\205\1')", "error: Missing bytes in input."),
        (r"cmsgpack.unpack('\163ab')", "error: Missing bytes in input."),
        (r"cmsgpack.unpack('\221\255\255\255\255')", "error: Missing bytes in input."),
        (r"cmsgpack.unpack(('\145'):rep(5000))", "error: stack overflow (in function mp_decode_to_lua_array)"),
        (
            r"cmsgpack.unpack(('\129\1'):rep(5000))",
            "error: stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)",
        ),
        (
            r"#cmsgpack.unpack(('\1'):rep(9000))",
            "error: stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)",
        ),
    ]);
}

#[test]
fn some_values_are_unpacked_from_an_offset() {
    check(&[
        (r"cmsgpack.unpack_one('\1\2\3')", "1, 1"),
        (r"cmsgpack.unpack_one('\1\2\3', 2)", "-1, 3"),
        (r"cmsgpack.unpack_one('\1\2\3', 3)", "-1"),
        (r"cmsgpack.unpack_one('\1\2\3', 4)", "error: Start offset 4 greater than input length 3."),
        (r"cmsgpack.unpack_one('\1\2\3', -1)", "error: Invalid request to unpack with offset of -1 and limit of 3."),
        (r"cmsgpack.unpack_limit('\1\2\3', 2)", "2, 1, 2"),
        (r"cmsgpack.unpack_limit('\1\2\3', 2, 1)", "-1, 2, 3"),
        (r"cmsgpack.unpack_limit('\1\2\3', 0), cmsgpack.unpack_limit('\1\2\3', 0, 2)", "1, 2"),
        (r"cmsgpack.unpack_limit('\1\2\3', -1)", "error: Invalid request to unpack with offset of 0 and limit of 3."),
        (
            r"cmsgpack.unpack_limit('\1\2\3')",
            "error: bad argument #2 to 'unpack_limit' (number expected, got no value)",
        ),
        ("cmsgpack.unpack_one({}, 'x')", "error: bad argument #2 to 'unpack_one' (number expected, got string)"),
    ]);
}
