//! Results of the replaced functions of `string`, compared with Lua's own.

use super::{check, open};
use larder_testing::Random;
use mlua::{Function, Lua, LuaOptions, StdLib};

#[test]
fn results_match_redis() {
    check(&[
        ("('a.b.c'):find('.', 1, true)", "2, 2"),
        ("('a.b.c'):find('.', 3, true)", "4, 4"),
        ("('abc'):find('b')", "2, 2"),
        ("('abc'):find('')", "1, 0"),
        ("('abc'):find('', 10)", "4, 3"),
        ("('abc'):find('', -1)", "3, 2"),
        ("('abc'):find('c', -1)", "3, 3"),
        ("('abc'):find('a', -10)", "1, 1"),
        ("('abc'):find('(b)(c)')", "2, 3, 'b', 'c'"),
        ("('abc'):find('()b()')", "2, 2, 2, 3"),
        ("('abc'):find('^b')", "nil"),
        ("('abc'):find('^b', 2)", "2, 2"),
        (r"('a\0b'):find('\0')", "2, 2"),
        (r"('a\0b'):find('%z')", "2, 2"),
        (r"('a\0b'):find('a\0c')", "nil"),
        ("('a+b'):find('+', 1, true)", "2, 2"),
        ("('a+b'):find('+')", "2, 2"),
        ("('hello'):match('l+')", "'ll'"),
        ("('hello'):match('(h)(.)')", "'h', 'e'"),
        ("('hello'):match('()')", "1"),
        ("('  trim  '):match('^%s*(.-)%s*$')", "'trim'"),
        ("('key = value'):match('^(%w+)%s*=%s*(%w+)$')", "'key', 'value'"),
        ("('2024-05-06'):match('(%d+)-(%d+)-(%d+)')", "'2024', '05', '06'"),
        ("('abc'):match('b', 3)", "nil"),
        ("(12345):match('3.')", "error: attempt to index a number value"),
        ("('abc'):match('%')", "error: malformed pattern (ends with '%')"),
        ("('abc'):match('[a')", "error: malformed pattern (missing ']')"),
        ("('abc'):match('%f')", "error: missing '[' after '%f' in pattern"),
        ("('abc'):match('%b')", "error: unbalanced pattern"),
        ("('abc'):match('(a')", "error: unfinished capture"),
        ("('abc'):match('a)')", "error: invalid pattern capture"),
        ("('abc'):match('%1')", "error: invalid capture index"),
        ("('abc'):match('(a)%2')", "error: invalid capture index"),
        ("('abc'):match(('()'):rep(33))", "error: too many captures"),
        ("('THE (quick) fox'):find('%((%a+)%)')", "5, 11, 'quick'"),
        ("('f(a(b)c)d'):match('%b()')", "'(a(b)c)'"),
        ("('THE (quick) fox'):gsub('%f[%a]%a+', string.lower)", "'the (quick) fox', 3"),
        ("('abc'):gsub('', '-')", "'-a-b-c-', 4"),
        ("('abc'):gsub('b*', '-')", "'-a--c-', 4"),
        ("('abc'):gsub('%w', '%0%0')", "'aabbcc', 3"),
        ("('abc'):gsub('%w', '%1')", "'abc', 3"),
        ("('abc'):gsub('%w', '%2')", "error: invalid capture index"),
        ("('abc'):gsub('(a)(b)', '%2%1')", "'bac', 1"),
        ("('abc'):gsub('()', '%1')", "'1a2b3c4', 4"),
        ("('abc'):gsub('%w', '%%')", "'%%%', 3"),
        ("('abc'):gsub('%w', '%')", r"'\x00\x00\x00', 3"),
        ("('abc'):gsub('%w', '%x')", "'xxx', 3"),
        ("('abc'):gsub('^a', 'x')", "'xbc', 1"),
        ("('aaa'):gsub('^a', 'x')", "'xaa', 1"),
        ("('aaa'):gsub('a', 'x', 2)", "'xxa', 2"),
        ("('aaa'):gsub('a', 'x', 0)", "'aaa', 0"),
        ("('aaa'):gsub('a', 'x', -1)", "'aaa', 0"),
        ("('abc'):gsub('%w', {a='1', b=2, c=false})", "'12c', 3"),
        ("('abc'):gsub('(%w)(%w)', {a='1'})", "'1c', 1"),
        ("('abc'):gsub('%w', function(c) if c == 'b' then return nil end return c .. c end)", "'aabcc', 3"),
        ("('abc'):gsub('%w', function(c) return {} end)", "error: invalid replacement value (a table)"),
        ("('abc'):gsub('%w', {a={}})", "error: invalid replacement value (a table)"),
        ("('abc'):gsub('%w', 7)", "'777', 3"),
        ("('abc'):gsub('%w')", "error: bad argument #2 to 'gsub' (string/function/table expected)"),
        ("('abc'):gsub('%w', true)", "error: bad argument #2 to 'gsub' (string/function/table expected)"),
        ("('abc'):gsub()", "error: bad argument #1 to 'gsub' (string expected, got no value)"),
        ("('abc'):find()", "error: bad argument #1 to 'find' (string expected, got no value)"),
        ("('abc'):find({})", "error: bad argument #1 to 'find' (string expected, got table)"),
        ("string.find()", "error: bad argument #1 to 'find' (string expected, got no value)"),
        ("string.find(nil, 'a')", "error: bad argument #1 to 'find' (string expected, got nil)"),
        ("('abc'):find('b', 'x')", "error: bad argument #2 to 'find' (number expected, got string)"),
        ("('abc'):gsub('%w', 'x', 'y')", "error: bad argument #3 to 'gsub' (number expected, got string)"),
        ("('abc'):gmatch()", "error: bad argument #1 to 'gmatch' (string expected, got no value)"),
        (
            "(function() local t = {} for k, v in ('a=1, b=2'):gmatch('(%w+)=(%w+)') do t[#t + 1] = k .. v end return t end)()",
            "{[1]='a1', [2]='b2'}",
        ),
        (
            "(function() local t = {} for at in ('abc'):gmatch('()') do t[#t + 1] = at end return t end)()",
            "{[1]=1, [2]=2, [3]=3, [4]=4}",
        ),
        (
            "(function() local t = {} for word in ('one two'):gmatch('%a*') do t[#t + 1] = word end return t end)()",
            "{[1]='one', [2]='', [3]='two', [4]=''}",
        ),
        ("(function() local t = {} for word in ('aXa'):gmatch('^a') do t[#t + 1] = word end return t end)()", "{}"),
        ("(function() for word in ('abc'):gmatch('%') do end end)()", "error: malformed pattern (ends with '%')"),
        ("('ab'):rep(3)", "'ababab'"),
        ("('ab'):rep(0)", "''"),
        ("('ab'):rep(-1)", "''"),
        ("(''):rep(2^31 - 1)", "''"),
        ("(7):rep(2.9)", "error: attempt to index a number value"),
        ("('ab'):rep()", "error: bad argument #1 to 'rep' (number expected, got no value)"),
        ("('ab'):rep('x')", "error: bad argument #1 to 'rep' (number expected, got string)"),
        ("#('a'):rep(50000)", "50000"),
        ("string.find(string.rep('a', 50000), string.rep('a?', 50000))", "1, 50000"),
        ("#string.match(string.rep('a', 50000), string.rep('a-', 50000) .. '$')", "50000"),
    ]);
}

/// A random pattern of a few pieces, which may be invalid.
fn pattern(random: &mut Random) -> String {
    const PIECES: &[&str] = &[
        "a", "b", ".", "%a", "%A", "%d", "[ab]", "[^a]", "[a-c1]", "[%w-]", "(", ")", "()", "%1", "%f[%a]", "%b()",
        "^", "$", "%", "[", "]", "-",
    ];
    let mut pattern = String::new();
    for _ in 0..1 + random.below(6) {
        pattern += PIECES[random.below(PIECES.len())];
        pattern += ["", "", "", "*", "+", "-", "?"][random.below(7)];
    }
    pattern
}

#[test]
fn results_match_luas_own_functions() {
    let lua = Lua::new_with(StdLib::ALL_SAFE, LuaOptions::new()).expect("there is memory");
    let all: Function = lua
        .load(
            r#"
            local find, match, gmatch, gsub = string.find, string.match, string.gmatch, string.gsub
            return function(text, pattern, by, from)
              local seen = {}
              local function note(...)
                for at = 1, select('#', ...) do seen[#seen + 1] = tostring((select(at, ...))) end
                seen[#seen + 1] = ';'
              end
              note(pcall(find, text, pattern, from))
              note(pcall(match, text, pattern, from))
              note(pcall(gsub, text, pattern, by, from))
              note(pcall(gsub, text, pattern, function(...) return table.concat({...}, '/') end))
              note(pcall(function() for one, two in gmatch(text, pattern) do note(one, two) end end))
              return table.concat(seen, ' ')
            end"#,
        )
        .into_function()
        .expect("it is Lua");
    let theirs: Function = all.call(()).expect("it returns a function");
    open(&lua).expect("there is memory");
    let ours: Function = all.call(()).expect("it returns a function");
    for seed in 0..20_000 {
        let mut random = Random::new(seed);
        let text: String =
            (0..random.below(10)).map(|_| ['a', 'b', 'c', '1', '(', ')', '-', ' '][random.below(8)]).collect();
        let by = ["x", "%0", "%1", "%2", "<%1%0>", "%"][random.below(6)];
        let args = (text, pattern(&mut random), by, random.below(5) as i64 - 1);
        let seen: String = ours.call(args.clone()).expect("it catches errors");
        let expected: String = theirs.call(args.clone()).expect("it catches errors");
        assert_eq!(seen, expected, "seed {seed}: {args:?}");
    }
}
