//! Splits lines into arguments, and quotes arguments, as `redis.conf` and `redis-cli` do.

use larder_base::quote::{SplitArgs, is_unprintable};

/// Why a line has no arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SplitError {
    #[error("unbalanced quotes")]
    UnbalancedQuotes,
    #[error("its \\x escapes are not UTF-8, and settings are text")]
    NotText,
    /// Redis takes such a character for a part of the argument, and people do not see it.
    #[error("found the invisible character U+{:04X}; remove it, or put the value in quotes", u32::from(*.0))]
    Invisible(char),
}

/// Splits a line with [`SplitArgs::split`].
pub fn split(line: &str) -> Result<Vec<String>, SplitError> {
    if let Some(letter) = unquoted_invisible(line) {
        return Err(SplitError::Invisible(letter));
    }
    let mut args = SplitArgs::new();
    args.split(line.as_bytes()).map_err(|_| SplitError::UnbalancedQuotes)?;
    args.iter().map(|arg| String::from_utf8(arg.to_vec()).map_err(|_| SplitError::NotText)).collect()
}

/// The first character that an editor shows as a space, or not at all, although it is part of an argument.
///
/// Joiners, fillers and variation selectors count only at the start and after ASCII, since other scripts and emoji need them.
pub fn first_invisible(text: &str) -> Option<char> {
    let mut previous = ' ';
    for letter in text.chars() {
        let is_blank = letter.is_whitespace()
            || is_unprintable(letter)
            || matches!(letter, '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}');
        let is_separator = matches!(letter, ' ' | '\t' | '\r' | '\n');
        if is_blank && !is_separator || previous.is_ascii() && is_ignorable(letter) {
            return Some(letter);
        }
        previous = letter;
    }
    None
}

/// The joiners, fillers, selectors and tags among Unicode's `Default_Ignorable_Code_Point`.
fn is_ignorable(letter: char) -> bool {
    matches!(
        u32::from(letter),
        0x34f | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f | 0x200c..=0x200d | 0x2061..=0x206f | 0x3164 | 0xfe00..=0xfe0f | 0xffa0 | 0xe0000..=0xe0fff
    )
}

/// An invisible character before the first quote of a line, or after its last one.
fn unquoted_invisible(line: &str) -> Option<char> {
    let mut parts = line.split(['"', '\'']);
    let ends = [parts.next(), parts.next_back()];
    ends.into_iter().flatten().find_map(first_invisible)
}

/// Quotes an argument if needed, so that [`split`] returns it unchanged.
pub fn quote(word: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\'' | b'\\' | b'#') || byte >= 0x80;
    if !word.is_empty() && word.bytes().all(plain) && first_invisible(word).is_none() {
        return word.to_owned();
    }
    let mut quoted = String::from("\"");
    for letter in word.chars() {
        match letter {
            '"' | '\\' => quoted.extend(['\\', letter]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            control if control.is_ascii_control() => quoted.push_str(&format!("\\x{:02x}", control as u32)),
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        split(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    #[test]
    fn spaces_separate_arguments() {
        assert_eq!(words("  save 900\t1 "), ["save", "900", "1"]);
        assert!(words("   ").is_empty());
    }

    #[test]
    fn quotes_preserve_spaces() {
        assert_eq!(words(r#"dir "/var/my data" '' "" 'it\'s'"#), ["dir", "/var/my data", "", "", "it's"]);
        assert_eq!(words(r#""a\x41\n\t\"\\""#), ["aA\n\t\"\\"]);
        assert_eq!(words(r#"abc"d e""#), ["abcd e"]);
    }

    #[test]
    fn unbalanced_quotes_are_rejected() {
        for line in [r#"port "12"#, r#"port "1"2"#, "dir 'a", r#"a "b\"#] {
            assert_eq!(split(line), Err(SplitError::UnbalancedQuotes), "{line}");
        }
    }

    #[test]
    fn escapes_must_form_text() {
        assert_eq!(words(r#""\xc3\xa9""#), ["é"]);
        assert_eq!(split(r#"a "\xff""#), Err(SplitError::NotText));
    }

    #[test]
    fn invisible_characters_need_quotes() {
        for word in ["a\u{200b}", "\u{a0}a", "a\u{202e}b", "a\u{200d}b", "a\u{fe0f}"] {
            assert!(matches!(split(word), Err(SplitError::Invisible(_))), "{word:?}");
            assert_eq!(words(&quote(word)), [word]);
        }
    }

    #[test]
    fn quoted_arguments_parse_back() {
        for word in ["", "plain", "two words", "quo\"te", "back\\slash", "tab\tnew\nline", "#sharp", "é", "\u{1}"] {
            assert_eq!(words(&quote(word)), [word], "{word:?} was written as {}", quote(word));
        }
    }
}
