//! A command, encoded as it is sent to the server: [`cmd`].

mod reads;

use crate::error::Error;
use crate::slot::{self, Slot};
use crate::to_args::ToArgs;
use std::fmt;

/// Starts a command. A subcommand may follow its name after a space.
///
/// ```
/// use larder_client::cmd;
///
/// let set = cmd("SET").key("greeting").arg("hello").arg(("EX", 60));
/// assert_eq!(set.to_string(), "SET greeting hello EX 60");
/// assert_eq!(cmd("CONFIG GET").arg("maxmemory").to_string(), "CONFIG GET maxmemory");
/// ```
pub fn cmd(name: &str) -> Cmd {
    const COMMON_BYTES_MAX: usize = 120;
    let mut wire = Vec::with_capacity(COMMON_BYTES_MAX);
    wire.extend_from_slice(b"*0\r\n");
    let mut command = Cmd { wire, words: 0, key: None, reads: None, error: None };
    name.split(' ').for_each(|word| command.push(word.as_bytes()));
    command
}

/// A command with its arguments. It remembers its first key, which selects the node in a cluster.
///
/// Created by [`cmd`] and run by [`Client::run`](crate::Client::run).
///
/// ```
/// use larder_client::{cmd, slot};
///
/// let get = cmd("GET").key("name");
/// assert_eq!(get.words().collect::<Vec<_>>(), [&b"GET"[..], b"name"]);
/// assert_eq!((get.first_key(), get.slot()), (Some(&b"name"[..]), Some(slot::of(b"name"))));
/// assert!(get.is_read_only());
/// // For an unknown command, the caller has to say so.
/// assert!(cmd("MODULE.READ").key("name").read_only(true).is_read_only());
/// ```
#[derive(Clone, PartialEq, Eq)]
#[must_use = "a command does nothing until it is run"]
pub struct Cmd {
    /// The encoded request. Arguments are appended, and the array header is updated each time.
    wire: Vec<u8>,
    words: u32,
    /// Offset and length of the first key in `wire`.
    key: Option<(usize, usize)>,
    /// Set by the caller. Overrides what the name implies.
    reads: Option<bool>,
    /// Why the command cannot be sent.
    error: Option<&'static str>,
}

impl Cmd {
    /// Adds a key, or several: `MGET` accepts a slice of them.
    ///
    /// Pass only keys to this method. In a cluster, a command whose key was added with [`Cmd::arg`] still works, but
    /// takes a detour over another node.
    pub fn key(mut self, key: impl ToArgs) -> Self {
        key.write_args(&mut Words { command: &mut self, are_keys: true });
        self
    }

    /// Adds an argument, or several. [`ToArgs`] describes the encoding of each type.
    pub fn arg(mut self, value: impl ToArgs) -> Self {
        value.write_args(&mut Words { command: &mut self, are_keys: false });
        self
    }

    /// States whether the command is read-only. Needed where the name does not tell, as for scripts and commands of
    /// modules.
    ///
    /// A read-only command is retried after a lost connection, and may be served by a replica.
    pub fn read_only(mut self, reads: bool) -> Self {
        self.reads = Some(reads);
        self
    }

    /// Whether the command is read-only, according to its name or to the caller.
    pub fn is_read_only(&self) -> bool {
        self.reads.unwrap_or_else(|| {
            let mut words = self.words();
            reads::is_read_only(words.next().unwrap_or_default(), words.next().unwrap_or_default())
        })
    }

    /// The slot of the first key, or `None` without a key.
    pub fn slot(&self) -> Option<Slot> {
        self.first_key().map(slot::of)
    }

    /// The first key, if there is one.
    pub fn first_key(&self) -> Option<&[u8]> {
        self.key.map(|(start, len)| &self.wire[start..start + len])
    }

    /// The command's name and its arguments.
    pub fn words(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = after_line(&self.wire);
        (0..self.words).map(move |_| {
            let len = rest[1..].iter().take_while(|byte| byte.is_ascii_digit());
            let len = len.fold(0, |len, digit| len * 10 + usize::from(digit - b'0'));
            let (word, next) = after_line(rest).split_at(len);
            rest = &next[2..];
            word
        })
    }

    /// Returns an error if the command cannot be encoded.
    #[inline]
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.error.map_or(Ok(()), |reason| Err(Error::Unsendable(reason)))
    }

    /// The number of arguments, including the name.
    pub(crate) fn len(&self) -> usize {
        self.words as usize
    }

    /// The encoded request.
    pub(crate) fn wire(&self) -> &[u8] {
        &self.wire
    }

    fn push(&mut self, word: &[u8]) {
        self.push_length_prefix(word.len());
        self.wire.extend_from_slice(word);
        self.wire.extend_from_slice(b"\r\n");
        self.count();
    }

    /// Writes `$` and a length.
    fn push_length_prefix(&mut self, len: usize) {
        if len < 10 {
            self.wire.extend_from_slice(&[b'$', b'0' + len as u8, b'\r', b'\n']);
        } else {
            let mut text = [0; DIGITS_MAX];
            self.wire.push(b'$');
            self.wire.extend_from_slice(digits(len as u64, &mut text));
            self.wire.extend_from_slice(b"\r\n");
        }
    }

    /// Updates the array header after an argument was added. Makes room for another digit at the tenth, the hundredth,
    /// and so on.
    fn count(&mut self) {
        self.words += 1;
        if self.words < 10 {
            self.wire[1] = b'0' + self.words as u8;
            return;
        }
        let mut text = [0; DIGITS_MAX];
        let text = digits(u64::from(self.words), &mut text);
        let old_len = digits_of(self.words - 1);
        if text.len() > old_len {
            self.wire.insert(1, b'0');
            self.key = self.key.map(|(start, len)| (start + 1, len));
        }
        self.wire[1..1 + text.len()].copy_from_slice(text);
    }
}

/// Formats the command as a user would type it. Quotes arguments that are empty or contain spaces or special bytes.
impl fmt::Display for Cmd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, word) in self.words().enumerate() {
            if at > 0 {
                f.write_str(" ")?;
            }
            let is_plain = !word.is_empty() && word.iter().all(|byte| byte.is_ascii_graphic() && *byte != b'"');
            let quote = if is_plain { "" } else { "\"" };
            write!(f, "{quote}{}{quote}", word.escape_ascii())?;
        }
        Ok(())
    }
}

impl fmt::Debug for Cmd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cmd({self})")
    }
}

/// The destination for the arguments of a [`ToArgs`] value.
///
/// ```
/// use larder_client::{ToArgs, Words, cmd};
///
/// struct Point(f64, f64);
///
/// impl ToArgs for Point {
///     fn write_args(&self, words: &mut Words<'_>) {
///         if self.0.is_nan() || self.1.is_nan() {
///             return words.refuse("coordinates must not be NaN");
///         }
///         words.push(format!("{},{}", self.0, self.1).as_bytes());
///     }
/// }
///
/// assert_eq!(cmd("SET").key("home").arg(Point(1.5, 2.0)).to_string(), "SET home 1.5,2");
/// ```
#[derive(Debug)]
pub struct Words<'a> {
    command: &'a mut Cmd,
    are_keys: bool,
}

impl Words<'_> {
    /// Adds an argument, which may contain any bytes.
    pub fn push(&mut self, word: &[u8]) {
        self.command.push(word);
        if self.are_keys && self.command.key.is_none() {
            self.command.key = Some((self.command.wire.len() - 2 - word.len(), word.len()));
        }
    }

    /// Marks the command as invalid, for values that cannot be encoded. Running it returns [`Error::Unsendable`].
    pub fn refuse(&mut self, reason: &'static str) {
        self.command.error = Some(reason);
    }

    /// Adds an integer in decimal.
    pub(crate) fn push_integer(&mut self, is_negative: bool, size: u64) {
        let mut text = [0; DIGITS_MAX + 1];
        let len = digits(size, &mut text).len();
        let start = text.len() - len - usize::from(is_negative);
        if is_negative {
            text[start] = b'-';
        }
        self.push(&text[start..]);
    }
}

/// The maximum number of decimal digits in a `u64`.
const DIGITS_MAX: usize = 20;

/// Writes a number to the end of `text`, and returns that part.
fn digits(mut number: u64, text: &mut [u8]) -> &[u8] {
    let mut start = text.len();
    loop {
        start -= 1;
        text[start] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            return &text[start..];
        }
    }
}

fn digits_of(number: u32) -> usize {
    digits(u64::from(number), &mut [0; DIGITS_MAX]).len()
}

/// The bytes after the first line.
fn after_line(bytes: &[u8]) -> &[u8] {
    let end = bytes.iter().position(|&byte| byte == b'\n').map_or(bytes.len(), |at| at + 1);
    &bytes[end..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::{Limits, decode_request, encode_request};

    #[test]
    fn commands_are_encoded_like_plain_requests() {
        for count in [0, 1, 8, 9, 98, 99, 100, 1000, 12_345] {
            let words: Vec<String> = (0..=count).map(|number| "w".repeat(number % 120)).collect();
            let mut wire = Vec::new();
            encode_request(&words, &mut wire);
            let command = cmd(&words[0]).key(&words[1..]);
            assert_eq!(command.wire(), wire, "{count} arguments");
            assert_eq!(command.first_key(), words.get(1).map(|word| word.as_bytes()));
            assert_eq!(decode_request(command.wire(), Limits::DEFAULT).unwrap().unwrap().0, words);
            assert!(command.words().eq(words.iter().map(|word| word.as_bytes())));
        }
    }

    #[test]
    fn the_first_key_selects_the_slot() {
        assert_eq!(cmd("PING").arg("foo").slot(), None);
        assert_eq!(cmd("EVAL").arg("return 1").arg(1).key("foo").slot(), Slot::new(12182));
        assert_eq!(cmd("MGET").key(["foo", "bar"]).slot(), Slot::new(12182));
    }

    #[test]
    fn read_only_commands_are_known_by_name() {
        assert!(cmd("get").key("k").is_read_only());
        assert!(cmd("OBJECT ENCODING").key("k").is_read_only());
        assert!(!cmd("SET").key("k").arg("v").is_read_only());
        assert!(!cmd("XINFO").is_read_only());
        assert!(cmd("MY.READ").read_only(true).is_read_only());
        assert!(!cmd("GET").key("k").read_only(false).is_read_only());
    }
}
