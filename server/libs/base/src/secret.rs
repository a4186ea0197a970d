//! Passwords: reading them from files and variables, and comparing them so that timing reveals nothing about a guess.

use std::hint::black_box;

/// The secret in the text of a file or a variable, without a byte order mark, its line end and the blank lines after it.
/// `None` if there is nothing but white space.
pub fn from_text(text: &str) -> Option<&str> {
    let text = text.trim_start_matches('\u{feff}');
    let visible = text.trim_end().len();
    let end = text[visible..].find(['\r', '\n']).map_or(text.len(), |spaces| visible + spaces);
    (visible > 0).then(|| &text[..end])
}

/// A warning if a secret from a file has parts that its author may not see. They stay, as others may send them, too.
pub fn invisible_part(secret: &str) -> Option<&'static str> {
    if secret.ends_with(char::is_whitespace) {
        Some("ends with white space, which is part of the secret; remove it unless that is intended")
    } else if secret.starts_with(char::is_whitespace) {
        Some("starts with white space, which is part of the secret; remove it unless that is intended")
    } else if secret.contains(['\r', '\n']) {
        Some("has several lines, which are all part of the secret; keep only one unless that is intended")
    } else {
        None
    }
}

/// Whether a guess equals the secret. The time depends only on the length of the guess.
pub fn constant_time_eq(guess: &[u8], secret: &[u8]) -> bool {
    let mut difference = guess.len() ^ secret.len();
    for (index, &byte) in guess.iter().enumerate() {
        // An empty secret is compared with zeros. The lengths already differ.
        let expected = secret.get(index % secret.len().max(1)).copied().unwrap_or(0);
        difference |= usize::from(black_box(byte ^ expected));
    }
    black_box(difference) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_secret_itself_is_equal() {
        assert!(constant_time_eq(b"secret", b"secret"));
        assert!(constant_time_eq(b"", b""));
        for guess in [&b""[..], b"secre", b"secrets", b"secretsecret", b"Secret", b"\0"] {
            assert!(!constant_time_eq(guess, b"secret"), "{guess:?}");
        }
        assert!(!constant_time_eq(b"\0", b""));
    }

    #[test]
    fn blank_lines_after_a_secret_are_not_part_of_it() {
        for text in ["hush", "\u{feff}hush\r\n", "hush\n\n", "hush\r\n \t\r\n ", "hush\r"] {
            assert_eq!(from_text(text), Some("hush"), "{text:?}");
        }
        assert_eq!(invisible_part("two words"), None);
        for secret in ["hush ", "hush\u{a0}", "\thush", "\nhush", "hush\n# a comment"] {
            assert_eq!(from_text(&format!("{secret}\n \n")), Some(secret));
            assert!(invisible_part(secret).is_some(), "{secret:?}");
        }
    }
}
