//! The dialect of valkey-json.
//!
//! A Valkey primary sends JSON commands as its clients wrote them, and some have another effect there than in Redis. The
//! [`Budget`](crate::Budget) of such a command says so. Paths and edits then ask it where the dialects part, and this
//! module has the longer parts. Where the result may still differ, they mark the budget as inexact.

use crate::document::Document;
use crate::edits::Condition;
use crate::error::Error;
use crate::number::{Arithmetic, Number};
use crate::path::{Path, Step};
use crate::splice::Targets;
use crate::value::View;

/// Whether a byte may be part of a name without quotes.
pub(crate) fn is_in_name(byte: u8) -> bool {
    !b" .[]()<>=!'\"|&".contains(&byte)
}

/// Decodes what is between the quotes of a string in a path. In single quotes, a name knows fewer escapes.
pub(crate) fn unescape(text: &[u8], quote: u8, is_name: bool) -> Option<Vec<u8>> {
    let (mut json, mut rest) = (vec![b'"'], text);
    while let [first, after @ ..] = rest {
        let (bytes, taken): (&[u8], usize) = match (first, after.first()) {
            (b'\\', Some(b'\'')) if quote == b'\'' => (b"'", 2),
            (b'\\', Some(next)) if quote == b'\'' && is_name && !b"\\tbfnr".contains(next) => (b"\\\\", 1),
            (b'\\', Some(_)) => (&rest[..2], 2),
            (b'"', _) => (b"\\\"", 1),
            _ => (&rest[..1], 1),
        };
        json.extend_from_slice(bytes);
        rest = &rest[taken..];
    }
    json.push(b'"');
    let decoded = Document::parse(&json).ok()?;
    if let View::String(text) = decoded.root().view() { Some(text.to_vec()) } else { None }
}

/// Integers that overflow become doubles, and whole results become integers.
pub(crate) fn calculate(operation: Arithmetic, left: Number, right: Number) -> Result<Number, Error> {
    let result = match (operation, operation.apply(left, right)) {
        (Arithmetic::Add, Ok(sum @ Number::Integer(_))) => return Ok(sum),
        _ => operation.apply(Number::Float(left.to_f64()), right)?.to_f64(),
    };
    let whole_max = if operation == Arithmetic::Add { 1e17 } else { i64::MAX as f64 };
    Ok(if result.fract() == 0.0 && result.abs() < whole_max {
        Number::Integer(result as i64)
    } else {
        Number::Float(result)
    })
}

/// Whether a JSON text has a number with more digits than Larder stores. Valkey keeps them all.
pub fn has_long_number(text: &[u8]) -> bool {
    const DOUBLE_DIGITS: usize = 17;
    let mut rest = text;
    while let Some(start) = rest.iter().position(|byte| *byte == b'"' || byte.is_ascii_digit()) {
        rest = &rest[start..];
        let length = if rest[0] == b'"' {
            let mut is_escaped = false;
            let is_end = |byte: &u8| {
                !std::mem::replace(&mut is_escaped, false) && {
                    is_escaped = *byte == b'\\';
                    *byte == b'"'
                }
            };
            rest[1..].iter().position(is_end).map_or(rest.len(), |end| end + 2)
        } else {
            let length = rest.iter().take_while(|byte| byte.is_ascii_digit() || **byte == b'.').count();
            if length > DOUBLE_DIGITS {
                let number = String::from_utf8_lossy(&rest[..length]);
                if number.parse::<u64>().is_err() && number.replace('.', "").trim_matches('0').len() > DOUBLE_DIGITS {
                    return true;
                }
            }
            length
        };
        rest = &rest[length..];
    }
    false
}

impl Document {
    /// `JSON.SET`: replaces all matches, and adds the last key of the path to all objects before it that lack it.
    pub(crate) fn set_as_valkey(&mut self, path: &Path<'_>, value: &Document) -> Result<bool, Error> {
        let existing = Targets::find(self.root(), path, |_| true)?;
        let is_nested = existing.list.len() > 1 && value.root().is_container() && path.has_descent();
        let is_replaced = self.set(path, value, Condition::IfPresent)?;
        let is_added = self.add_member(path, value)?;
        // Valkey gives the new members the old value of a single match, and reads `/` and `~` in their names as JSON pointers.
        let is_pointer =
            matches!(path.steps()?.last(), Some(Step::Key(key)) if key.iter().any(|byte| b"/~".contains(byte)));
        if is_nested || is_added && (existing.list.len() == 1 || is_pointer) {
            path.budget().mark_inexact();
        }
        Ok(is_replaced || is_added)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_that_lose_digits_are_long() {
        for text in ["45232446983204764922041", r#"{"a\"":[-0.1234567890123456789]}"#, r#"["\\",18446744073709551616]"#]
        {
            assert!(has_long_number(text.as_bytes()), "{text}");
        }
        for text in
            ["18446744073709551615", "2.1000000000000001", "100000000000000000000000", r#""\"45232446983204764922041""#]
        {
            assert!(!has_long_number(text.as_bytes()), "{text}");
        }
    }
}
