//! The flags of meta commands. Each is a letter, which a value may follow.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use larder_base::number::Digits;

/// The longest opaque token, with its letter.
const OPAQUE_LEN_MAX: usize = 32;

/// The most words of a command, in memcached's count.
const WORDS_MAX: usize = 20;

/// The flags of a command, parsed. Those that only ask for something are looked up in `words`.
#[derive(Debug, Default)]
pub struct MetaFlags<'a> {
    pub words: Vec<&'a [u8]>,
    /// `T`: the new TTL.
    pub ttl: Option<i32>,
    /// `N`: the TTL of an item that is created.
    pub create_ttl: Option<i32>,
    /// `R`: the TTL below which one client gets the task to load the value again.
    pub refresh_ttl: Option<i32>,
    /// `F`: the flags of the value.
    pub client_flags: u32,
    /// `C`: the CAS value that the item must have.
    pub cas: Option<u64>,
    /// `E`: the CAS value that the item gets if it is changed.
    pub new_cas: Option<u64>,
    /// `M`: the mode of the command.
    pub mode: Option<u8>,
    /// `J` and `D`: the initial value of a counter, and what is added to it.
    pub initial: u64,
    pub delta: u64,
}

impl<'a> MetaFlags<'a> {
    /// Parses the words after the key.
    ///
    /// # Errors
    ///
    /// The reply that memcached has for the mistake.
    pub fn parse(words: Vec<&'a [u8]>) -> Result<MetaFlags<'a>, &'static str> {
        let mut flags = MetaFlags { delta: 1, ..MetaFlags::default() };
        // The command, its key and the end of the line count as well.
        if words.len() + 3 > WORDS_MAX {
            return Err("CLIENT_ERROR options flags are too long");
        }
        const BAD_TOKEN: &str = "CLIENT_ERROR bad token in command line format";
        let mut seen = 0u128;
        for word in &words {
            let (letter, value) = (word[0], &word[1..]);
            if letter >= 127 || seen & 1 << letter != 0 {
                return Err("CLIENT_ERROR duplicate flag");
            }
            seen |= 1 << letter;
            match letter {
                b'T' => flags.ttl = Some(number(value, BAD_TOKEN)?),
                b'N' => flags.create_ttl = Some(number(value, BAD_TOKEN)?),
                b'R' => flags.refresh_ttl = Some(number(value, BAD_TOKEN)?),
                b'F' => flags.client_flags = number(value, super::BAD_LINE)?,
                b'C' => flags.cas = Some(number(value, BAD_TOKEN)?),
                b'E' => flags.new_cas = Some(number(value, BAD_TOKEN)?),
                b'J' => flags.initial = number(value, "CLIENT_ERROR invalid numeric initial value")?,
                b'D' => flags.delta = number(value, "CLIENT_ERROR invalid numeric delta value")?,
                b'M' => match value {
                    [mode] => flags.mode = Some(*mode),
                    _ => return Err("CLIENT_ERROR incorrect length for M token"),
                },
                b'O' if word.len() > OPAQUE_LEN_MAX => return Err("CLIENT_ERROR opaque token too long"),
                b'O' | b'P' | b'L' | b'b' | b'k' | b's' | b't' | b'c' | b'f' | b'v' | b'l' | b'h' | b'u' | b'q'
                | b'I' | b'x' => {}
                _ => return Err("CLIENT_ERROR invalid flag"),
            }
        }
        flags.words = words;
        Ok(flags)
    }

    /// Whether the command has a flag.
    pub fn has(&self, letter: u8) -> bool {
        self.words.iter().any(|word| word[0] == letter)
    }

    /// Appends what every reply returns for a flag: the opaque token, or the key.
    pub fn push_common(&self, word: &[u8], key: &[u8], line: &mut Vec<u8>) {
        match word[0] {
            b'O' => {
                line.push(b' ');
                line.extend_from_slice(word);
            }
            b'k' => {
                line.extend_from_slice(b" k");
                match self.has(b'b') {
                    true => {
                        line.extend_from_slice(BASE64.encode(key).as_bytes());
                        line.extend_from_slice(b" b");
                    }
                    false => line.extend_from_slice(key),
                }
            }
            _ => {}
        }
    }

    /// A reply that returns only the opaque token and the key.
    pub fn short_reply(&self, code: &str, key: &[u8]) -> Vec<u8> {
        let mut line = code.as_bytes().to_vec();
        self.words.iter().for_each(|word| self.push_common(word, key, &mut line));
        line.extend_from_slice(b"\r\n");
        line
    }
}

/// Appends a number with its letter.
pub fn push_number(line: &mut Vec<u8>, letter: u8, number: u64) {
    line.extend_from_slice(&[b' ', letter]);
    line.extend_from_slice(Digits::new().format(number).as_bytes());
}

/// Appends a TTL in seconds, or -1 for none.
pub fn push_ttl(line: &mut Vec<u8>, expiry: Option<u64>, now_ms: u64) {
    match expiry {
        Some(expiry) => push_number(line, b't', expiry.saturating_sub(now_ms).div_ceil(1000)),
        None => line.extend_from_slice(b" t-1"),
    }
}

fn number<T: std::str::FromStr>(text: &[u8], error: &'static str) -> Result<T, &'static str> {
    super::parse(text).ok_or(error)
}
