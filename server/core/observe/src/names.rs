//! Names that clients and databases have chosen, as text for metrics and the dashboard.

use larder_base::quote::is_unprintable;

/// The characters of a name that the dashboard gets.
const NAME_CHARS_MAX: usize = 200;

/// Bytes of a client as text. Different bytes give different texts, so that labels stay unique.
pub fn printable(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(|letter: char| letter == '\\' || is_unprintable(letter)) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}

/// Like [`printable`], without the middle of a long text.
pub fn abridged(bytes: &[u8]) -> String {
    let text = printable(bytes);
    let len = text.chars().count();
    if len <= NAME_CHARS_MAX {
        return text;
    }
    let kept = NAME_CHARS_MAX / 2;
    text.chars().take(kept).chain(['…']).chain(text.chars().skip(len - kept)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_cannot_change_the_text_around_them() {
        assert_eq!(abridged("größe:1".as_bytes()), "größe:1");
        assert_eq!(abridged("a\u{202e}b".as_bytes()), r"a\xe2\x80\xaeb");
        assert_eq!(abridged("a\u{2067}\n".as_bytes()), r"a\xe2\x81\xa7\n");
        let long = abridged(format!("first{}last", "ö".repeat(5000)).as_bytes());
        assert!(long.starts_with("first") && long.ends_with("last") && long.chars().count() == NAME_CHARS_MAX + 1);
    }
}
