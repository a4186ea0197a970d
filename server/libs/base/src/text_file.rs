//! The reader for text files that people write: configuration, users, certificates, keys and passwords.
//!
//! Such files come from many editors and systems. A file means the same in UTF-8 and UTF-16, with or without a byte
//! order mark, with LF, CRLF or CR, and with or without blank lines at its end.
//!
//! The functions that read a path can stand in for those of [`std::fs`]. For a file that is not text, their error has
//! the kind [`io::ErrorKind::InvalidData`] and wraps a [`TextFileError`].

use std::borrow::Cow;
use std::fs::File;
use std::io;
use std::io::Read;
use std::path::Path;

/// The size of the largest file.
pub const FILE_BYTES_MAX: u64 = 64 << 20;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Why a file is not text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct TextFileError {
    /// The first line that cannot be read, counted from 1.
    pub line: usize,
    /// What is wrong with it.
    pub problem: TextProblem,
}

/// What is wrong with a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextProblem {
    /// It has a NUL byte.
    #[error("found a NUL byte, as in a binary file; save the file as UTF-8 text")]
    Binary,
    /// It has another encoding than UTF-8, and is no comment.
    #[error("the line is not UTF-8; save the file as UTF-8 text")]
    NotUtf8,
    /// The file starts like UTF-16, but does not go on like it.
    #[error("the file starts as UTF-16, but this line is not; save the file as UTF-8 text")]
    BrokenUtf16,
}

impl From<TextFileError> for io::Error {
    fn from(error: TextFileError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a file with [`decode`].
///
/// # Errors
///
/// If the file cannot be read, is larger than [`FILE_BYTES_MAX`], or is not text.
pub fn read(path: &Path) -> io::Result<String> {
    Ok(decode(&read_raw(path)?)?)
}

/// Reads a file with [`decode_bytes`], for formats in which any line may have any encoding, such as PEM.
///
/// # Errors
///
/// If the file cannot be read, is larger than [`FILE_BYTES_MAX`], or is binary.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    Ok(decode_bytes(&read_raw(path)?)?)
}

/// Reads a file that holds one secret, for [`crate::secret::from_text`]. Only the encoding is changed, since line ends
/// within a secret are part of it.
///
/// # Errors
///
/// If the file cannot be read, is larger than [`FILE_BYTES_MAX`], or is neither UTF-8 nor UTF-16.
pub fn read_secret(path: &Path) -> io::Result<String> {
    let bytes = from_utf16(&read_raw(path)?)?.into_owned();
    String::from_utf8(bytes).map_err(|error| {
        let line = line_after(&error.as_bytes()[..error.utf8_error().valid_up_to()]);
        TextFileError { line, problem: TextProblem::NotUtf8 }.into()
    })
}

/// The bytes of a file as they are, for callers that also know a binary format.
///
/// # Errors
///
/// If the file cannot be read, or is larger than [`FILE_BYTES_MAX`].
pub fn read_raw(path: &Path) -> io::Result<Vec<u8>> {
    read_raw_from(File::open(path)?)
}

/// Like [`read_raw`], for standard input.
///
/// # Errors
///
/// If the input cannot be read, or is longer than [`FILE_BYTES_MAX`].
pub fn read_raw_from(input: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if input.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        let problem = format!("it is larger than {} MB; check that it is the right file", FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }
    Ok(bytes)
}

/// Like [`decode_bytes`], and checks the encoding.
///
/// Comments, which start with `#`, may be in any encoding; those that are not UTF-8 are read as Latin-1. Other lines
/// must be UTF-8, because clients would send a password or a key prefix with other bytes than the node expects.
///
/// # Errors
///
/// [`TextFileError`] with the first line that cannot be read.
pub fn decode(bytes: &[u8]) -> Result<String, TextFileError> {
    let bytes = decode_bytes(bytes)?;
    let mut text = String::with_capacity(bytes.len());
    for (index, line) in bytes.split_inclusive(|byte| *byte == b'\n').enumerate() {
        match std::str::from_utf8(line) {
            Ok(line) => text.push_str(line),
            Err(_) if line.trim_ascii_start().starts_with(b"#") => text.extend(line.iter().copied().map(char::from)),
            Err(_) => return Err(TextFileError { line: index + 1, problem: TextProblem::NotUtf8 }),
        }
    }
    Ok(text)
}

/// Converts UTF-16 to UTF-8 and all line ends to LF, and removes byte order marks. Lines keep their numbers.
///
/// A mark may start any line, because files are joined with `cat`.
///
/// # Errors
///
/// [`TextFileError`] with the first line that cannot be read.
pub fn decode_bytes(bytes: &[u8]) -> Result<Vec<u8>, TextFileError> {
    let bytes = from_utf16(bytes)?;
    let mut text = Vec::with_capacity(bytes.len());
    let mut rest: &[u8] = &bytes;
    loop {
        while let Some(unmarked) = rest.strip_prefix(BYTE_ORDER_MARK) {
            rest = unmarked;
        }
        let end = rest.iter().position(|byte| matches!(byte, b'\r' | b'\n' | 0)).unwrap_or(rest.len());
        let (line, after) = rest.split_at(end);
        text.extend_from_slice(line);
        rest = match after {
            [] => return Ok(text),
            [0, ..] => return Err(TextFileError { line: line_after(&text), problem: TextProblem::Binary }),
            // CRLF that was converted to CRLF once more has two CRs.
            [b'\r', b'\r', b'\n', next @ ..] | [b'\r', b'\n', next @ ..] | [_, next @ ..] => next,
        };
        text.push(b'\n');
    }
}

/// Converts a file that starts with the byte order mark of UTF-16, as PowerShell and Notepad write it.
fn from_utf16(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextFileError> {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return Ok(Cow::Borrowed(bytes)),
    };
    let (pairs, odd_byte) = bytes.as_chunks::<2>();
    let broken = |text: &str| TextFileError { line: line_after(text.as_bytes()), problem: TextProblem::BrokenUtf16 };
    let mut text = String::with_capacity(pairs.len());
    for decoded in char::decode_utf16(pairs.iter().copied().map(unit)) {
        let character = decoded.map_err(|_| broken(&text))?;
        text.push(character);
    }
    if odd_byte.is_empty() { Ok(Cow::Owned(text.into_bytes())) } else { Err(broken(&text)) }
}

/// The number of the line in which this start of a text ends.
fn line_after(text: &[u8]) -> usize {
    text.split(|byte| *byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn every_encoding_and_line_end_yields_the_same_text() {
        let text = "# caf\u{e9} \u{1f9c0}\nport 1\n\nbind a\n";
        for line_end in ["\n", "\r\n", "\r", "\r\r\n"] {
            let saved = text.replace('\n', line_end);
            let marked = format!("\u{feff}{saved}").into_bytes();
            for bytes in [utf16(&saved, u16::to_le_bytes), utf16(&saved, u16::to_be_bytes), marked, saved.into_bytes()]
            {
                assert_eq!(decode(&bytes).unwrap(), text, "{}", bytes.escape_ascii());
            }
        }
        assert_eq!(decode(b"").unwrap(), "");
        assert_eq!(decode(b"a 1\nb 2").unwrap(), "a 1\nb 2");
    }

    #[test]
    fn joined_files_lose_all_their_marks() {
        assert_eq!(decode("\u{feff}a\r\n\u{feff}b\r\n".as_bytes()).unwrap(), "a\nb\n");
    }

    #[test]
    fn only_comments_may_be_latin_1() {
        assert_eq!(decode(b"port 1\n  # caf\xe9\n").unwrap(), "port 1\n  # caf\u{e9}\n");
        let text = b"port 1\nrequirepass caf\xe9\n";
        assert_eq!(decode(text), Err(TextFileError { line: 2, problem: TextProblem::NotUtf8 }));
        assert_eq!(decode_bytes(text).unwrap(), text);
    }

    #[test]
    fn files_that_are_not_text_are_refused() {
        assert_eq!(decode(b"a\r\n\x30\x82\0"), Err(TextFileError { line: 2, problem: TextProblem::Binary }));
        assert_eq!(decode(b"\xff\xfea\0\n\0b"), Err(TextFileError { line: 2, problem: TextProblem::BrokenUtf16 }));
        assert_eq!(decode(b"\xff\xfe\0\xd8a\0"), Err(TextFileError { line: 1, problem: TextProblem::BrokenUtf16 }));
        assert_eq!(read_raw_from(io::repeat(b'a')).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }
}
