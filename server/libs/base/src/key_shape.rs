//! Shapes: the names that a pattern with placeholders can produce.
//!
//! A shape is fixed text with holes, each written as `*` and a letter. `user:*i` covers `user:42`, but neither
//! `user:42:session` nor `user:next-id`. No prefix has a `*`, so a shape can stand wherever a prefix is invalidated: in the
//! store, the replication stream and the links between nodes. A text without holes is a plain prefix.

/// No shape covers a longer name. That bounds the work under a lock.
const NAME_BYTES_MAX: usize = 64 << 10;
/// The longest value of a hole that is not text. A number of 256 bits has 78 digits.
const VALUE_BYTES_MAX: usize = 96;

/// What may fill a hole. Files and messages have its letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Hole {
    /// It ends a shape without other holes.
    Nothing = b'n',
    Integer = b'i',
    Uuid = b'u',
    IntegerOrUuid = b'k',
    /// A number, with or without a fraction. PostgreSQL also has `NaN` and `Infinity`.
    Decimal = b'f',
    /// As in `2026-01-31`, `0044-03-15 BC` or `infinity`.
    Date = b'd',
    /// A time or a network address: hexadecimal digits and punctuation, including colons.
    Punctuated = b'p',
    /// Anything without a colon.
    Text = b't',
    Any = b'a',
}

impl Hole {
    pub fn letter(self) -> char {
        char::from(self as u8)
    }

    /// The inverse of [`Hole::letter`].
    pub fn of_letter(letter: u8) -> Option<Hole> {
        use Hole::{Any, Date, Decimal, Integer, IntegerOrUuid, Nothing, Punctuated, Text, Uuid};
        let all = [Nothing, Integer, Uuid, IntegerOrUuid, Decimal, Date, Punctuated, Text, Any];
        all.into_iter().find(|hole| *hole as u8 == letter)
    }

    /// Appends it to a shape.
    pub fn push_to(self, shape: &mut String) {
        shape.extend(['*', self.letter()]);
    }

    fn accepts(self, value: &[u8]) -> bool {
        let is_digits = |text: &[u8]| !text.is_empty() && text.iter().all(u8::is_ascii_digit);
        let unsigned = value.strip_prefix(b"-").unwrap_or(value);
        let groups = || value.split(|byte| *byte == b'-');
        let is_infinite = unsigned.eq_ignore_ascii_case(b"infinity");
        match self {
            Hole::Decimal | Hole::Date | Hole::Punctuated if is_infinite => true,
            Hole::Nothing => value.is_empty(),
            Hole::Integer => is_digits(unsigned),
            Hole::Uuid => {
                groups().map(<[u8]>::len).eq([8, 4, 4, 4, 12]) && groups().flatten().all(u8::is_ascii_hexdigit)
            }
            Hole::IntegerOrUuid => Hole::Integer.accepts(value) || Hole::Uuid.accepts(value),
            Hole::Decimal => value == b"NaN" || unsigned.splitn(2, |byte| *byte == b'.').all(is_digits),
            Hole::Date => {
                let groups = value.strip_suffix(b" BC").unwrap_or(value).split(|byte| *byte == b'-');
                groups.clone().count() == 3 && groups.clone().all(is_digits)
            }
            Hole::Punctuated => value.iter().all(|byte| byte.is_ascii_hexdigit() || b"+-.:/ TUZ".contains(byte)),
            Hole::Text => !value.contains(&b':'),
            Hole::Any => true,
        }
    }

    /// The places in a name that this hole and the text behind it lead to from `starts`. Both lists ascend.
    fn advance(self, text: &[u8], name: &[u8], starts: &[usize]) -> Vec<usize> {
        let is_before_text = |end: &usize| name[*end..].starts_with(text);
        let mut ends: Vec<usize> = Vec::new();
        let mut unseen = 0;
        for &start in starts {
            if !matches!(self, Hole::Text | Hole::Any) {
                let last = name.len().min(start + VALUE_BYTES_MAX);
                ends.extend((start..=last).filter(|end| is_before_text(end) && self.accepts(&name[start..*end])));
            } else if start >= unseen {
                unseen = start + name[start..].iter().take_while(|byte| self.accepts(&[**byte])).count() + 1;
                ends.extend((start..unseen).filter(is_before_text));
            }
        }
        ends.sort_unstable();
        ends.dedup();
        ends.into_iter().map(|end| end + text.len()).collect()
    }
}

/// Whether it is a shape, and no plain prefix.
pub fn has_holes(shape: &[u8]) -> bool {
    shape.contains(&b'*')
}

/// The text with which all names of a shape begin.
pub fn fixed_start(shape: &[u8]) -> &[u8] {
    shape.split(|byte| *byte == b'*').next().unwrap_or_default()
}

/// Whether a name has a shape, or begins with a plain prefix. There is no backtracking.
pub fn covers(shape: &[u8], name: &[u8]) -> bool {
    let Some(rest) = name.strip_prefix(fixed_start(shape)) else { return false };
    if !has_holes(shape) {
        return true;
    }
    if name.len() > NAME_BYTES_MAX {
        return false;
    }
    let mut places = vec![0];
    for piece in shape.split(|byte| *byte == b'*').skip(1) {
        let Some(hole) = piece.first().copied().and_then(Hole::of_letter) else { return false };
        places = hole.advance(&piece[1..], rest, &places);
    }
    places.last() == Some(&rest.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shape_covers_what_some_values_make_of_it() {
        for (shape, covered, others) in [
            ("u:", "u: u:1:x", "u v:"),
            ("u*n", "u", "u:1"),
            ("u:*i", "u:42 u:-1", "u: u:42:session u:next-id u:1-2"),
            ("u:*k", "u:1 u:123e4567-e89b-12d3-a456-426614174000", "u:a u:1-2-3-4-5"),
            ("u:*t:name", "u:a:name u::name", "u:a:b:name u:a:names u:name"),
            ("u:*a:name", "u:a:name:name", "u:a:name:x"),
            ("u:*t-*i", "u:a-b-1 u:a--1", "u:a-1-b"),
            ("u:*d-*f*t", "u:2026-01-31-1.5kg", "u:2026-01-31-kg"),
            ("u:*d", "u:infinity u:-infinity", "u:today u:NaN"),
            ("u:*f", "u:NaN u:Infinity u:-Infinity", "u:none"),
            ("u:*p", "u:12:30:00 u:infinity", "u:12:30:00:lock"),
        ] {
            let is_covered = |name: &str| covers(shape.as_bytes(), name.as_bytes());
            assert!(covered.split(' ').all(is_covered) && !others.split(' ').any(is_covered), "{shape}");
        }
        assert!(covers(b"u:*d", b"u:0044-03-15 BC") && covers(b"u:*p", b"u:0044-03-15 12:00:00 BC"));
        assert!(!covers(b"u*t-*t-*t-*t", format!("u{}:", "-".repeat(60_000)).as_bytes()));
    }
}
