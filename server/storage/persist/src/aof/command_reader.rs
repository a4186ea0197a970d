//! Finds the commands of an append-only file while its bytes arrive.
//!
//! Commands are RESP arrays of strings. Lines that start with `#` are annotations, such as `#TS:` with the time.

use std::ops::Range;

/// The longest line with a length, or with an annotation.
const LINE_MAX: usize = 1024;

/// Finds the commands of an append-only file.
#[derive(Debug, Default)]
pub struct CommandReader {
    window: Vec<u8>,
    /// The start of the current command in the window.
    start: usize,
    /// The start of its next part, from `start` on.
    next: usize,
    /// The number of its words that are missing. `None` before its first line.
    words_left: Option<u64>,
    /// The position of its name, from `start` on.
    name: Range<usize>,
    /// Bytes of the file before `start`.
    offset: u64,
    /// Whether the current command has been returned.
    is_taken: bool,
}

/// A complete command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AofCommand<'a> {
    /// Its position in the file.
    pub offset: u64,
    /// Its encoding.
    pub bytes: &'a [u8],
    /// Its first word.
    pub name: &'a [u8],
}

impl<'a> AofCommand<'a> {
    /// Its words, starting with the name.
    pub fn words(&self) -> Vec<&'a [u8]> {
        let split_line = |bytes: &'a [u8]| Some(bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')? + 1));
        let mut rest = split_line(self.bytes).map(|(_, rest)| rest).unwrap_or_default();
        let next_word = || {
            let (line, after) = split_line(rest)?;
            let len = usize::try_from(length(line)?).ok()?;
            rest = after.get(len + 2..)?;
            after.get(..len)
        };
        std::iter::from_fn(next_word).collect()
    }
}

/// The bytes at an offset are not a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at byte {offset}: {problem}")]
pub struct AofFormatError {
    /// The start of the command.
    pub offset: u64,
    pub problem: AofFormatProblem,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AofFormatProblem {
    /// A line does not start with this character.
    #[error("expected a command, whose next line starts with '{expected}', and found \"{}\"", found.escape_ascii())]
    Start { expected: char, found: Vec<u8> },
    /// A number of words, or the length of one, is invalid.
    #[error("\"{}\" is not a valid length", .0.escape_ascii())]
    Length(Vec<u8>),
    /// A word is longer than announced.
    #[error("an argument does not match its declared length")]
    WordEnd,
}

impl CommandReader {
    /// Starts at this offset of the file.
    pub fn at(offset: u64) -> CommandReader {
        CommandReader { offset, ..CommandReader::default() }
    }

    /// Adds the next bytes of the file.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.drop_taken();
        if self.start > 0 {
            self.window.drain(..self.start);
            self.start = 0;
        }
        self.window.extend_from_slice(bytes);
    }

    /// The start of the first command that has not been returned.
    pub fn offset(&self) -> u64 {
        self.offset + if self.is_taken { self.next as u64 } else { 0 }
    }

    /// Whether all bytes belong to commands that have been returned.
    pub fn is_at_end(&self) -> bool {
        self.window.len() == self.start + if self.is_taken { self.next } else { 0 }
    }

    /// Returns the next command, or `None` if it is incomplete.
    ///
    /// # Errors
    ///
    /// [`AofFormatError`]
    pub fn next_command(&mut self) -> Result<Option<AofCommand<'_>>, AofFormatError> {
        self.drop_taken();
        while self.words_left != Some(0) {
            let advanced = self.advance().map_err(|problem| AofFormatError { offset: self.offset, problem })?;
            if !advanced {
                return Ok(None);
            }
        }
        self.is_taken = true;
        let bytes = &self.window[self.start..self.start + self.next];
        Ok(Some(AofCommand { offset: self.offset, bytes, name: &bytes[self.name.clone()] }))
    }

    fn drop_taken(&mut self) {
        if std::mem::take(&mut self.is_taken) {
            self.pass();
        }
    }

    /// Continues after the part that was just read.
    fn pass(&mut self) {
        self.start += self.next;
        self.offset += self.next as u64;
        (self.next, self.words_left) = (0, None);
    }

    /// Reads a line, and the word after it. Returns `false` if they are incomplete.
    fn advance(&mut self) -> Result<bool, AofFormatProblem> {
        let rest = &self.window[self.start + self.next..];
        let shown = &rest[..rest.len().min(LINE_MAX)];
        let Some(line) = shown.iter().position(|byte| *byte == b'\n').map(|end| &rest[..=end]) else {
            return match shown.len() {
                LINE_MAX => Err(self.unexpected(shown)),
                _ => match shown.first() {
                    Some(first) if !b"*$#".contains(first) => Err(self.unexpected(shown)),
                    _ => Ok(false),
                },
            };
        };
        match (line[0], self.words_left) {
            (b'#', None) => {
                self.next += line.len();
                self.pass();
            }
            (b'*', None) => {
                let words = length(line).filter(|words| *words > 0);
                self.words_left = Some(words.ok_or_else(|| AofFormatProblem::Length(line.to_vec()))?);
                self.next += line.len();
                self.name = 0..0;
            }
            (b'$', Some(words)) => {
                let len = length(line).and_then(|len| usize::try_from(len).ok()).filter(|len| *len < u32::MAX as usize);
                let len = len.ok_or_else(|| AofFormatProblem::Length(line.to_vec()))?;
                let Some(end) = rest.get(line.len() + len..line.len() + len + 2) else { return Ok(false) };
                if end != b"\r\n" {
                    return Err(AofFormatProblem::WordEnd);
                }
                if self.name.is_empty() {
                    self.name = self.next + line.len()..self.next + line.len() + len;
                }
                self.next += line.len() + len + 2;
                self.words_left = Some(words - 1);
            }
            _ => return Err(self.unexpected(line)),
        }
        Ok(true)
    }

    fn unexpected(&self, line: &[u8]) -> AofFormatProblem {
        const SHOWN_MAX: usize = 16;
        let expected = if self.words_left.is_some() { '$' } else { '*' };
        AofFormatProblem::Start { expected, found: line[..line.len().min(SHOWN_MAX)].to_vec() }
    }
}

/// The number in a line such as `$12\r\n`.
fn length(line: &[u8]) -> Option<u64> {
    str::from_utf8(line[1..].strip_suffix(b"\r\n")?).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::Random;

    fn encode(words: &[&[u8]]) -> Vec<u8> {
        let mut out = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            out.extend_from_slice(word);
            out.extend_from_slice(b"\r\n");
        }
        out
    }

    #[test]
    fn commands_are_found_whatever_the_pieces() {
        let mut random = Random::new(7);
        for seed in 0..200 {
            let (mut file, mut expected) = (Vec::new(), Vec::new());
            for number in 0..20 {
                if random.below(4) == 0 {
                    file.extend_from_slice(b"#TS:1700000000\r\n");
                }
                let word = vec![b'*'; random.below(100)];
                let command = encode(&[format!("SET{number}").as_bytes(), &word, b"\r\n$1"]);
                expected.push((file.len() as u64, command.clone(), format!("SET{number}").into_bytes()));
                file.extend_from_slice(&command);
            }
            let (mut reader, mut rest, mut found) = (CommandReader::at(100), &file[..], Vec::new());
            while !rest.is_empty() {
                let (now, later) = rest.split_at(rest.len().min(1 + random.below(200)));
                reader.feed(now);
                while let Some(command) = reader.next_command().unwrap() {
                    found.push((command.offset - 100, command.bytes.to_vec(), command.name.to_vec()));
                }
                rest = later;
            }
            assert_eq!(found, expected, "seed {seed}");
            assert!(reader.is_at_end());
            assert_eq!(reader.offset(), 100 + file.len() as u64);
        }
    }

    #[test]
    fn a_command_is_split_into_its_words() {
        let words: [&[u8]; 4] = [b"COPY", b"", b"\r\n$1\r\n", b"7"];
        let mut reader = CommandReader::default();
        reader.feed(&encode(&words));
        assert_eq!(reader.next_command().unwrap().unwrap().words(), words);
    }

    #[test]
    fn a_truncated_command_is_distinguished_from_a_clean_end() {
        let (first, second) = (encode(&[b"SET", b"a", b"1"]), encode(&[b"SET", b"b", b"2"]));
        for cut in 1..second.len() {
            let mut reader = CommandReader::default();
            reader.feed(&[&first[..], &second[..cut]].concat());
            assert!(reader.next_command().unwrap().is_some());
            assert_eq!(reader.next_command(), Ok(None), "{cut}");
            assert!(!reader.is_at_end());
            assert_eq!(reader.offset(), first.len() as u64);
        }
    }

    #[test]
    fn damage_is_reported_with_its_offset() {
        let valid = encode(&[b"SET", b"a", b"1"]);
        for (bytes, expected) in [
            (
                &b"\0\0\0"[..],
                "at byte 27: expected a command, whose next line starts with '*', and found \"\\x00\\x00\\x00\"",
            ),
            (b"$3\r\n", "at byte 27: expected a command, whose next line starts with '*', and found \"$3\\r\\n\""),
            (b"*x\r\n", "at byte 27: \"*x\\r\\n\" is not a valid length"),
            (b"*0\r\n", "at byte 27: \"*0\\r\\n\" is not a valid length"),
            (b"*1\r\n$99999999999\r\n", "at byte 27: \"$99999999999\\r\\n\" is not a valid length"),
            (b"*1\r\n$3\r\nabcd\r\n", "at byte 27: an argument does not match its declared length"),
            (
                b"*2\r\n$1\r\na\r\n*1\r\n",
                "at byte 27: expected a command, whose next line starts with '$', and found \"*1\\r\\n\"",
            ),
        ] {
            let mut reader = CommandReader::default();
            reader.feed(&[&valid, bytes].concat());
            assert!(reader.next_command().unwrap().is_some());
            assert_eq!(reader.next_command().unwrap_err().to_string(), expected);
        }
    }
}
