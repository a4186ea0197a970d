//! The reader for text files that people write: configuration, users, certificates, keys and passwords.
//!
//! Such files come from many editors and systems. A file means the same in UTF-8 and UTF-16, with or without a byte
//! order mark, with LF, CRLF or CR, and with or without blank lines at its end.
//!
//! The functions that read a path can stand in for those of [`std::fs`]. For a file that is not text, their error has
//! the kind [`io::ErrorKind::InvalidData`] and wraps a [`TextFileError`].

use encoding_rs::UTF_8;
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
    /// It has bytes that are invalid in the file's encoding, and is no comment.
    #[error("the line is not UTF-8; save the file as UTF-8 text")]
    NotUtf8,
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
    let bytes = read_raw(path)?;
    let (text, _, has_errors) = UTF_8.decode(&bytes);
    if has_errors { Err(first_invalid_line(&text).into()) } else { Ok(text.into_owned()) }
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
/// Comments, which start with `#`, may have invalid bytes, which are replaced. Other lines may not,
/// because clients would send a password or a key prefix with other bytes than the node expects.
///
/// # Errors
///
/// [`TextFileError`] with the first line that cannot be read.
pub fn decode(bytes: &[u8]) -> Result<String, TextFileError> {
    let lines = decode_bytes(bytes)?;
    let (text, _, has_errors) = UTF_8.decode(&lines);
    let is_invalid = |line: &str| line.contains(char::REPLACEMENT_CHARACTER) && !line.trim_start().starts_with('#');
    match text.lines().position(is_invalid) {
        Some(index) if has_errors => Err(TextFileError { line: index + 1, problem: TextProblem::NotUtf8 }),
        _ => Ok(text.into_owned()),
    }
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

/// Converts UTF-16, as PowerShell and Notepad write it. Other bytes stay, since an ACL file may have any in its patterns.
fn from_utf16(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextFileError> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    if encoding == UTF_8 {
        Ok(Cow::Borrowed(bytes))
    } else if has_errors {
        Err(first_invalid_line(&text))
    } else {
        Ok(Cow::Owned(text.into_owned().into_bytes()))
    }
}

fn first_invalid_line(text: &str) -> TextFileError {
    let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
    TextFileError { line: line_after(valid.as_bytes()), problem: TextProblem::NotUtf8 }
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
        assert_eq!(decode(b"port 1\n  # caf\xe9\n").unwrap(), "port 1\n  # caf\u{fffd}\n");
        let text = b"port 1\nrequirepass caf\xe9\n";
        assert_eq!(decode(text), Err(TextFileError { line: 2, problem: TextProblem::NotUtf8 }));
        assert_eq!(decode_bytes(text).unwrap(), text);
    }

    #[test]
    fn files_that_are_not_text_are_refused() {
        assert_eq!(decode(b"a\r\n\x30\x82\0"), Err(TextFileError { line: 2, problem: TextProblem::Binary }));
        assert_eq!(decode(b"\xff\xfea\0\n\0b"), Err(TextFileError { line: 2, problem: TextProblem::NotUtf8 }));
        assert_eq!(decode(b"\xff\xfe\0\xd8a\0"), Err(TextFileError { line: 1, problem: TextProblem::NotUtf8 }));
        assert_eq!(read_raw_from(io::repeat(b'a')).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }
}
