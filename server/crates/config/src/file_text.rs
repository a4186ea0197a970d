//! Decodes configuration files, which people write with many editors and on many systems.

use super::raw::ConfigError;
use std::path::Path;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The text of the file at `path`. It may start with a byte order mark, and have line ends of any system.
///
/// Comments may be in any encoding; those that are not UTF-8 are read as Latin-1. Other lines must be UTF-8, because
/// clients would send a password or a key prefix with other bytes than those that the node expects.
///
/// # Errors
///
/// [`ConfigError`] with the first line that cannot be read.
pub fn decode(path: &Path, bytes: &[u8]) -> Result<String, ConfigError> {
    let mut rest = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
    let mut text = String::with_capacity(rest.len());
    for number in 1.. {
        let end = rest.iter().position(|byte| matches!(byte, b'\r' | b'\n')).unwrap_or(rest.len());
        let (line, after) = rest.split_at(end);
        let refused = |problem: &str| ConfigError::new(format_args!("{}:{number}", path.display()), problem);
        if line.contains(&0) {
            return Err(refused("found a NUL byte; save the file as UTF-8 text"));
        }
        match std::str::from_utf8(line) {
            Ok(line) => text.push_str(line),
            Err(_) if line.trim_ascii_start().starts_with(b"#") => text.extend(line.iter().copied().map(char::from)),
            Err(_) => return Err(refused("the line is not UTF-8; save the file as UTF-8 text")),
        }
        let (line_end, length) = match after {
            [] => return Ok(text),
            [b'\r', b'\n', ..] => ("\r\n", 2),
            _ => ("\n", 1),
        };
        text.push_str(line_end);
        rest = &after[length..];
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, ConfigError> {
        decode(Path::new("a.conf"), bytes)
    }

    #[test]
    fn line_ends_of_all_systems_are_read() {
        assert_eq!(read(b"a 1\nb 2").unwrap(), "a 1\nb 2");
        assert_eq!(read(b"a 1\r\nb 2\r\n").unwrap(), "a 1\r\nb 2\r\n");
        assert_eq!(read(b"# a\rrequirepass b\r").unwrap(), "# a\nrequirepass b\n");
        assert_eq!(read(b"").unwrap(), "");
    }

    #[test]
    fn a_byte_order_mark_is_skipped() {
        assert_eq!(read(b"\xef\xbb\xbfport 1\n").unwrap(), "port 1\n");
    }

    #[test]
    fn comments_may_be_latin_1() {
        assert_eq!(read(b"port 1\n  # caf\xe9\n").unwrap(), "port 1\n  # caf\u{e9}\n");
    }

    #[test]
    fn other_lines_must_be_utf_8() {
        let problem = "the line is not UTF-8; save the file as UTF-8 text";
        assert_eq!(read(b"port 1\nrequirepass caf\xe9\n").unwrap_err().to_string(), format!("a.conf:2: {problem}"));
        assert_eq!(
            read(b"\xff\xfep\0o\0").unwrap_err().to_string(),
            "a.conf:1: found a NUL byte; save the file as UTF-8 text"
        );
    }
}
