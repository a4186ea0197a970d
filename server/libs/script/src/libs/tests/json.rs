//! Results and errors of `cjson`.

use super::{check, check_with_own_settings};

#[test]
fn values_are_encoded() {
    check(&[
        (
            "cjson.encode(nil), cjson.encode(cjson.null), cjson.encode(true), cjson.encode('')",
            r#"'null', 'null', 'true', '""'"#,
        ),
        (
            "cjson.encode({}), cjson.encode({1, {2}, {a = {}}}), cjson.encode({[1] = 1, a = 2})",
            r#"'{}', '[1,[2],{"a":{}}]', '{"1":1,"a":2}'"#,
        ),
        (
            "cjson.encode({1, nil, 3}), cjson.encode({[0] = 1}), cjson.encode({[-1.5] = 1})",
            r#"'[1,null,3]', '{"0":1}', '{"-1.5":1}'"#,
        ),
        (
            r#"cjson.encode('a/b"\\\0\1\31\127\128\255\n\r\t\b\f')"#,
            r#"'"a\/b\"\\\u0000\u0001\u001f\u007f\x80\xff\n\r\t\b\f"'"#,
        ),
    ]);
}

#[test]
fn numbers_have_up_to_fourteen_digits() {
    check(&[
        (
            "cjson.encode({1, -1, 0.1, 1e15, 99999999999999, 2^53, 1e14, 123456.789, 1/3, -1e-7})",
            "'[1,-1,0.1,1e+15,99999999999999,9.007199254741e+15,1e+14,123456.789,0.33333333333333,-1e-07]'",
        ),
        (
            "cjson.encode(-0.0 * 1), cjson.encode(0.0001), cjson.encode(0.00001), cjson.encode(2^63), cjson.encode(5e-324)",
            "'-0', '0.0001', '1e-05', '9.2233720368548e+18', '4.9406564584125e-324'",
        ),
        (
            "cjson.encode(0.1 + 0.2), cjson.encode(999999999999995e-1), cjson.encode(99999999999999.5), cjson.encode(1e300)",
            "'0.3', '1e+14', '1e+14', '1e+300'",
        ),
    ]);
}

#[test]
fn arrays_may_have_some_holes() {
    check(&[
        (
            "cjson.encode({1, [10] = 2}), cjson.encode({[10] = 1})",
            "'[1,null,null,null,null,null,null,null,null,2]', '[null,null,null,null,null,null,null,null,null,1]'",
        ),
        ("cjson.encode({1, [11] = 2})", "error: Cannot serialise table: excessively sparse array"),
        ("cjson.encode({[2^31] = 1}), cjson.encode({[2^32 + 1] = 1})", r#"'{"2147483648":1}', '{"4294967297":1}'"#),
    ]);
}

#[test]
fn values_without_a_json_form_are_rejected() {
    check(&[
        ("cjson.encode()", "error: bad argument #1 to 'encode' (expected 1 argument)"),
        ("cjson.encode(1, 2)", "error: bad argument #1 to 'encode' (expected 1 argument)"),
        ("cjson.encode(type)", "error: Cannot serialise function: type not supported"),
        ("cjson.encode({coroutine.create(function() end)})", "error: Cannot serialise thread: type not supported"),
        ("cjson.encode({[true] = 1})", "error: Cannot serialise boolean: table key must be a number or string"),
        ("cjson.encode(0/0)", "error: Cannot serialise number: must not be NaN or Inf"),
        ("cjson.encode({[1/0] = 1})", "error: Cannot serialise number: must not be NaN or Inf"),
        (
            "(function() local t = {} t[1] = t return cjson.encode(t) end)()",
            "error: Cannot serialise, excessive nesting (1001)",
        ),
    ]);
}

#[test]
fn texts_are_decoded() {
    check(&[
        (
            r#"cjson.decode('{"a": [1, 2.5, "b", null, true, {}], "b": false}')"#,
            "{['a']={[1]=1, [2]=2.5, [3]='b', [4]=null, [5]=true, [6]={}}, ['b']=false}",
        ),
        (
            r#"cjson.decode(' \t\r\n-0.5e+1 '), cjson.decode('"a/b"'), cjson.decode('null'), cjson.decode(12)"#,
            "-5, 'a/b', null, 12",
        ),
        (r#"cjson.decode('{"a": 1, "a": 2, "": 3, "1": 4}')"#, "{['']=3, ['1']=4, ['a']=2}"),
        (
            "cjson.decode('[123456789012345, 1234567890123456, 12345678901234567890, 0.30000000000000004, 1e400, 5e-324, -0]')",
            "{[1]=123456789012345, [2]=1234567890123456, [3]=1.2345678901234567e+19, [4]=0.30000000000000004, [5]=inf, [6]=4.9406564584124654e-324, [7]=-0}",
        ),
    ]);
}

#[test]
fn escapes_are_decoded() {
    check(&[
        (
            r#"cjson.decode('"\\"\\\\\\/\\b\\f\\n\\r\\t"'), cjson.decode('"a\nb\255"')"#,
            r#"'"\/\x08\x0c\x0a\x0d\x09', 'a\x0ab\xff'"#,
        ),
        (
            r#"cjson.decode('"\\u0000\\u007f\\u00e9\\u20AC\\ud83d\\ude00"')"#,
            r"'\x00\x7f\xc3\xa9\xe2\x82\xac\xf0\x9f\x98\x80'",
        ),
    ]);
}

#[test]
fn numbers_in_c_notation_are_accepted() {
    check(&[
        (
            "cjson.decode('[01, 0x1F, +1, -.5, 5., 0x1p4, nan, -Infinity, inf, nan(1)]')",
            "{[10]=nan, [1]=1, [2]=31, [3]=1, [4]=-0.5, [5]=5, [6]=16, [7]=nan, [8]=-inf, [9]=inf}",
        ),
        (r"cjson.decode('[1]\0 x')", "{[1]=1}"),
    ]);
}

#[test]
fn errors_report_the_expected_token_and_the_position() {
    check(&[
        ("cjson.decode()", "error: bad argument #1 to 'decode' (expected 1 argument)"),
        ("cjson.decode({})", "error: bad argument #1 to 'decode' (string expected, got table)"),
        ("cjson.decode('')", "error: Expected value but found T_END at character 1"),
        ("cjson.decode('[1, 2')", "error: Expected comma or array end but found T_END at character 6"),
        ("cjson.decode('[1, ]')", "error: Expected value but found T_ARR_END at character 5"),
        ("cjson.decode('[1 2]')", "error: Expected comma or array end but found T_NUMBER at character 4"),
        (r#"cjson.decode('{"a" 1}')"#, "error: Expected colon but found T_NUMBER at character 6"),
        (r#"cjson.decode('{"a": 1 "b"}')"#, "error: Expected comma or object end but found T_STRING at character 9"),
        ("cjson.decode('{a: 1}')", "error: Expected object key string but found invalid token at character 2"),
        (r#"cjson.decode('{"a": tru}')"#, "error: Expected value but found invalid token at character 7"),
        ("cjson.decode('1 {')", "error: Expected the end but found T_OBJ_BEGIN at character 3"),
        ("cjson.decode('.5')", "error: Expected value but found invalid token at character 1"),
        ("cjson.decode('- 1')", "error: Expected value but found invalid number at character 1"),
        ("cjson.decode('1e')", "error: Expected the end but found invalid token at character 2"),
        (r#"cjson.decode('"abc')"#, "error: Expected value but found unexpected end of string at character 5"),
        (r#"cjson.decode('"a\0b"')"#, "error: Expected value but found unexpected end of string at character 3"),
        (r#"cjson.decode('"\\t" "\\t"')"#, "error: Expected the end but found T_STRING at character 6"),
        (r#"cjson.decode('["\\x"]')"#, "error: Expected value but found invalid escape code at character 3"),
        (
            r#"cjson.decode('["\\u12g4"]')"#,
            "error: Expected value but found invalid unicode escape code at character 3",
        ),
        (
            r#"cjson.decode('["\\ud83d\\u0041"]')"#,
            "error: Expected value but found invalid unicode escape code at character 3",
        ),
        (
            r#"cjson.decode('["\\ude00"]')"#,
            "error: Expected value but found invalid unicode escape code at character 3",
        ),
        (r"cjson.decode('1\0')", "error: JSON parser does not support UTF-16 or UTF-32"),
        ("#cjson.decode(('['):rep(1000) .. (']'):rep(1000))", "1"),
        ("cjson.decode(('['):rep(1001))", "error: Found too many nested data structures (1001) at character 1001"),
        (
            r#"cjson.decode(('{"a":'):rep(1001))"#,
            "error: Found too many nested data structures (1001) at character 5001",
        ),
    ]);
}

#[test]
fn settings_are_set_and_returned() {
    check_with_own_settings(&[
        (
            "c.encode_sparse_array(), c.encode_max_depth(), c.decode_max_depth(), c.encode_number_precision(), c.encode_keep_buffer()",
            "false, 1000, 1000, 14, true",
        ),
        ("c.encode_sparse_array()", "false, 2, 10"),
        ("c.encode_sparse_array(true, 1, 2), c.encode({1, [3] = 1})", r#"true, '{"1":1,"3":1}'"#),
        (
            "c.encode_sparse_array('off', 0), c.encode({[20] = 1})",
            "false, '[null,null,null,null,null,null,null,null,null,null,null,null,null,null,null,null,null,null,null,1]'",
        ),
        ("c.encode_max_depth(2), c.encode({{1}}), c.encode({{{}}})", "error: Cannot serialise, excessive nesting (3)"),
        (
            "c.decode_max_depth(2), c.decode('[[1]]'), c.decode(' [[{}]]')",
            "error: Found too many nested data structures (3) at character 4",
        ),
        (
            "c.encode_number_precision(3), c.encode({3.14159, 12345, 999.5, 0.00012345, 100, 1000})",
            "3, '[3.14,1.23e+04,1e+03,0.000123,100,1e+03]'",
        ),
        (
            "c.encode_invalid_numbers(), c.encode_invalid_numbers('null'), c.encode({0/0, -1/0, a = 1})",
            r#"false, 'null', '{"1":null,"2":null,"a":1}'"#,
        ),
        (
            r#"c.decode_array_with_array_mt(), c.decode_array_with_array_mt(true), c.encode(c.decode('{"a":[[],{}]}'))"#,
            r#"false, true, '{"a":[[],{}]}'"#,
        ),
        ("c.encode(setmetatable({1, 2, a = 1}, {__is_cjson_array = true}))", "'[1,2]'"),
        ("c.encode_invalid_numbers(true), c.encode({0/0, 1/0, -1/0})", "true, '[nan,inf,-inf]'"),
        ("c.decode_invalid_numbers(false), c.decode('[-0, 0.5, 1e400]')", "false, {[1]=-0, [2]=0.5, [3]=inf}"),
        (
            "c.decode_invalid_numbers('off'), c.decode('nan')",
            "error: Expected value but found invalid token at character 1",
        ),
        (
            "c.decode_invalid_numbers('off'), c.decode('-inf')",
            "error: Expected value but found invalid number at character 1",
        ),
        (
            "c.decode_invalid_numbers('off'), c.decode('[01]')",
            "error: Expected value but found invalid number at character 2",
        ),
        (
            "c.encode_max_depth(nil), c.encode_max_depth('7'), c.encode_max_depth(2^32 + 5), c.encode_max_depth(1.5)",
            "1000, 7, 5, 1",
        ),
    ]);
}

#[test]
fn settings_have_bounds() {
    check_with_own_settings(&[
        (
            "c.encode_max_depth(0)",
            "error: bad argument #1 to 'encode_max_depth' (expected integer between 1 and 2147483647)",
        ),
        (
            "c.encode_max_depth(2^31)",
            "error: bad argument #1 to 'encode_max_depth' (expected integer between 1 and 2147483647)",
        ),
        ("c.encode_max_depth({})", "error: bad argument #1 to 'encode_max_depth' (number expected, got table)"),
        ("c.encode_max_depth(1, 2)", "error: bad argument #2 to 'encode_max_depth' (found too many arguments)"),
        (
            "c.encode_number_precision(15)",
            "error: bad argument #1 to 'encode_number_precision' (expected integer between 1 and 14)",
        ),
        (
            "c.encode_sparse_array(true, -1)",
            "error: bad argument #1 to 'encode_sparse_array' (expected integer between 0 and 2147483647)",
        ),
        ("c.encode_sparse_array(1)", "error: bad argument #1 to 'encode_sparse_array' (invalid option '1')"),
        (
            "c.decode_invalid_numbers('null')",
            "error: bad argument #1 to 'decode_invalid_numbers' (invalid option 'null')",
        ),
        (
            "c.encode_sparse_array(true, 1, 1, 1)",
            "error: bad argument #4 to 'encode_sparse_array' (found too many arguments)",
        ),
    ]);
}
