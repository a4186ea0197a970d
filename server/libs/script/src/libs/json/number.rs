//! Numbers as C parses and formats them.

use super::super::buffer::Buffer;
use larder_base::number::Digits;
use std::ffi::{c_char, c_double};
use std::fmt::Write as _;

unsafe extern "C" {
    fn strtod(text: *const c_char, end: *mut *mut c_char) -> c_double;
}

/// Appends a finite number with at most `precision` digits, like `%.14g`.
pub fn push_number(out: &mut Buffer<'_>, number: f64, precision: usize) {
    let whole = number as i64;
    if whole as f64 == number
        && whole.unsigned_abs() < 10u64.pow(precision as u32)
        && (whole != 0 || number.is_sign_positive())
    {
        return out.extend(Digits::new().format(whole).as_bytes());
    }
    let (digits, exponent) = digits(number, precision);
    let digits = digits.as_bytes();
    if number.is_sign_negative() {
        out.push(b'-');
    }
    let (whole, zeros_before, is_scientific) = match exponent {
        0.. if (exponent as usize) < precision => (exponent as usize + 1, 0, false),
        -4..0 => (0, exponent.unsigned_abs() as usize - 1, false),
        _ => (1, 0, true),
    };
    if whole == 0 {
        out.extend(b"0.");
    }
    out.extend(&b"0000"[..zeros_before]);
    out.extend(&digits[..whole.min(digits.len())]);
    (digits.len()..whole).for_each(|_| out.push(b'0'));
    if whole > 0 && digits.len() > whole {
        out.push(b'.');
    }
    out.extend(digits.get(whole..).unwrap_or_default());
    if is_scientific {
        out.extend(if exponent < 0 { b"e-" } else { b"e+" });
        let exponent = exponent.unsigned_abs();
        if exponent < 10 {
            out.push(b'0');
        }
        out.extend(Digits::new().format(u64::from(exponent)).as_bytes());
    }
}

/// The digits without a point or trailing zeros, and the power of ten of the first digit.
fn digits(number: f64, precision: usize) -> (Text, i32) {
    // The shortest digits are the first digits of the exact number, and usually there are few enough. Subnormal numbers
    // have fewer.
    let (mut digits, mut exponent) = split(format_args!("{:e}", number.abs()));
    if digits.len > precision || number.is_subnormal() {
        (digits, exponent) = split(format_args!("{:.*e}", precision - 1, number.abs()));
    }
    let used = digits.as_bytes().iter().rposition(|&digit| digit != b'0').map_or(1, |last| last + 1);
    digits.len = used;
    (digits, exponent)
}

/// Splits a text such as `1.25e-7` into its digits and its exponent.
fn split(text: std::fmt::Arguments<'_>) -> (Text, i32) {
    let mut all = Text::default();
    // A double has at most 17 digits, and an exponent of four bytes.
    let _ = all.write_fmt(text);
    let mark = all.as_bytes().iter().position(|&byte| byte == b'e').unwrap_or(all.len);
    let exponent = std::str::from_utf8(all.as_bytes().get(mark + 1..).unwrap_or_default()).unwrap_or_default();
    let exponent = exponent.parse().unwrap_or(0);
    let mut digits = Text::default();
    for &byte in all.as_bytes()[..mark].iter().filter(|byte| byte.is_ascii_digit()) {
        digits.bytes[digits.len] = byte;
        digits.len += 1;
    }
    (digits, exponent)
}

#[derive(Default)]
struct Text {
    bytes: [u8; 32],
    len: usize,
}

impl Text {
    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

impl std::fmt::Write for Text {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        let end = self.len + text.len();
        self.bytes.get_mut(self.len..end).ok_or(std::fmt::Error)?.copy_from_slice(text.as_bytes());
        self.len = end;
        Ok(())
    }
}

/// Whether the text starts with a number that is valid in C but not in JSON: `+1`, `01`, `0x10`, `inf`, `nan`.
pub fn is_unusual(text: &[u8]) -> bool {
    let text = match text {
        [b'+', ..] => return true,
        [b'-', text @ ..] | text => text,
    };
    match text {
        [b'0', next, ..] => next.is_ascii_digit() || matches!(next, b'x' | b'X'),
        [a, b, c, ..] => {
            let word = [a, b, c].map(u8::to_ascii_lowercase);
            word == *b"inf" || word == *b"nan"
        }
        _ => false,
    }
}

/// Parses the number at `at`, and returns it with its length. The text must end with a NUL.
pub fn parse_number(text: &[u8], at: usize) -> Option<(f64, usize)> {
    let rest = &text[at..];
    let sign = usize::from(rest.first() == Some(&b'-'));
    let is_plain = matches!(rest[sign..], [b'1'..=b'9', ..] | [b'0'] | [b'0', b'.' | b',' | b']' | b'}', ..]);
    if !is_plain {
        return parse_unusual(text, at);
    }
    let digits_from = |from: usize| rest[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut len = sign + digits_from(sign);
    if len <= 15 && !matches!(rest.get(len), Some(b'.' | b'e' | b'E')) {
        let whole = rest[sign..len].iter().fold(0, |value, digit| value * 10 + i64::from(digit - b'0'));
        let number = if sign == 1 { -(whole as f64) } else { whole as f64 };
        return Some((number, len));
    }
    if rest.get(len) == Some(&b'.') {
        len += 1 + digits_from(len + 1);
    }
    if let Some(b'e' | b'E') = rest.get(len) {
        let signs = usize::from(matches!(rest.get(len + 1), Some(b'+' | b'-')));
        let digits = digits_from((len + 1 + signs).min(rest.len()));
        if digits > 0 {
            len += 1 + signs + digits;
        }
    }
    let number = std::str::from_utf8(&rest[..len]).ok()?.parse().ok()?;
    Some((number, len))
}

#[cold]
fn parse_unusual(text: &[u8], at: usize) -> Option<(f64, usize)> {
    let start = text[at..].as_ptr().cast_mut().cast::<c_char>();
    let mut end = start;
    // SAFETY: the text ends with a NUL, and `strtod` does not write to it.
    let number = unsafe { strtod(start, &mut end) };
    let len = end as usize - start as usize;
    (len > 0).then_some((number, len))
}
