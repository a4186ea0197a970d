//! Results and errors of `bit`.

use super::check;

#[test]
fn numbers_are_signed_32_bit_integers() {
    check(&[
        (
            "bit.tobit(2^32 + 5), bit.tobit(2^31), bit.tobit(-1.5), bit.tobit(2.5), bit.tobit('0x10')",
            "5, -2147483648, -2, 2, 16",
        ),
        (
            "bit.tobit(2^51 + 7), bit.tobit(2^53), bit.tobit(1e300), bit.tobit(0/0), bit.tobit(1/0)",
            "4, 0, -2013235812, 0, 0",
        ),
        ("bit.bnot(5), bit.band(7, 5, 4), bit.bor(1, 2, 4), bit.bxor(7, 2, 1), bit.bor(1)", "-6, 4, 7, 4, 1"),
    ]);
}

#[test]
fn shifts_use_five_bits_of_the_second_argument() {
    check(&[
        (
            "bit.lshift(1, 31), bit.lshift(1, 33), bit.lshift(1, -1), bit.rshift(-1, 28), bit.arshift(-256, 4)",
            "-2147483648, 2, -2147483648, 15, -16",
        ),
        (
            "bit.rol(0x12345678, 12), bit.ror(0x12345678, 12), bit.rol(1, 0), bit.bswap(0x12345678)",
            "1164411171, 1736516421, 1, 2018915346",
        ),
    ]);
}

#[test]
fn tohex_returns_the_requested_digits() {
    check(&[(
        "bit.tohex(-1), bit.tohex(255, 4), bit.tohex(255, -4), bit.tohex(1, 0), bit.tohex(0xabcdef, -2^31)",
        "'ffffffff', '00ff', '00FF', '', '00ABCDEF'",
    )]);
}

#[test]
fn other_types_are_rejected() {
    check(&[
        ("bit.tobit()", "error: bad argument #1 to 'tobit' (number expected, got no value)"),
        ("bit.band(1, 'x')", "error: bad argument #2 to 'band' (number expected, got string)"),
        ("bit.lshift(1)", "error: bad argument #2 to 'lshift' (number expected, got no value)"),
        ("bit.tohex(1, nil)", "error: bad argument #2 to 'tohex' (number expected, got nil)"),
    ]);
}
