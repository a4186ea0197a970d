//! Translates the commands of memcached's text protocol into requests of the Redis protocol.
//!
//! Bytes are translated as they arrive: a data block is passed on without collecting it, and so is a long list of keys.
//! What a client can make this keep is one command line.

use super::ReplyForm;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use larder_base::number::push_integer;
use larder_commands::memcached::VERSION_LINE;
use larder_replication::command_encoding::{push_bulk, push_command};
use memchr::memchr;
use std::collections::VecDeque;
use std::fmt;

/// The longest key, as in memcached.
const KEY_LEN_MAX: usize = 250;

/// The longest command line, as in memcached. Lists of keys have no limit.
const LINE_MAX: usize = 2048;

/// The most words of a command line. Only lists of keys are longer.
const WORDS_MAX: usize = 24;

/// The longest user name with its password.
const CREDENTIALS_MAX: usize = 1024;

/// Translation pauses at this size of the output, so that short keys cannot fill the memory with requests.
const OUTPUT_PAUSE: usize = 64 * 1024;

const BAD_LINE: &str = "CLIENT_ERROR bad command line format";

/// Why a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotMemcached {
    BinaryProtocol,
    RedisProtocol,
    Http,
    LongLine,
}

impl fmt::Display for NotMemcached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NotMemcached::BinaryProtocol => {
                "it speaks memcached's binary protocol, which is not supported; set the client to the text protocol"
            }
            NotMemcached::RedisProtocol => "it speaks the Redis protocol; connect it to the Redis port (`port`)",
            NotMemcached::Http => "it sent an HTTP request, possibly a cross-protocol attack from a web page",
            NotMemcached::LongLine => "it sent a command line of more than 2048 bytes",
        })
    }
}

/// What the next byte belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Line,
    /// The keys of a `get`.
    Keys(GetForm),
    /// The rest of a line whose error is replied.
    SkippedLine,
    /// A value of which this many bytes are missing.
    Value(usize),
    /// The line end after a value.
    ValueEnd,
    /// A value that is dropped, with its line end.
    SkippedValue(usize),
    /// The user name and the password, of this length without the line end.
    Credentials(usize),
}

/// Which command reads several keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct GetForm {
    command: &'static str,
    /// The TTL that `gat` and `gats` give to each key.
    exptime: Option<i32>,
    /// Whether a key was read before.
    has_keys: bool,
}

/// The state of the translation.
#[derive(Debug)]
pub struct RequestTranslator {
    position: Position,
    is_new: bool,
    /// Whether the next `set` has the password, since the client has not logged in.
    awaits_login: bool,
    /// The longest value.
    value_len_max: usize,
}

impl RequestTranslator {
    pub fn new(awaits_login: bool, value_len_max: usize) -> RequestTranslator {
        RequestTranslator { position: Position::Line, is_new: true, awaits_login, value_len_max }
    }

    /// Expects the password again, as the last one was wrong.
    pub fn login_failed(&mut self) {
        self.awaits_login = true;
    }

    /// The bytes that are missing from the current value. They are passed on unchanged.
    pub fn missing_value(&self) -> usize {
        if let Position::Value(missing) = self.position { missing } else { 0 }
    }

    /// Records that bytes of the current value were passed on without [`RequestTranslator::translate`].
    pub fn value_passed(&mut self, bytes: usize) {
        if let Position::Value(missing) = &mut self.position {
            *missing -= bytes;
            if *missing == 0 {
                self.position = Position::ValueEnd;
            }
        }
    }

    /// Translates input up to the first incomplete part. Adds the form of each reply to `forms`. Returns how many bytes
    /// were used. If that is 0, more input is needed.
    ///
    /// # Errors
    ///
    /// [`NotMemcached`] if the connection has to be closed.
    pub fn translate(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
        forms: &mut VecDeque<ReplyForm>,
    ) -> Result<usize, NotMemcached> {
        if std::mem::take(&mut self.is_new) && input.first() == Some(&0x80) {
            return Err(NotMemcached::BinaryProtocol);
        }
        let (mut at, mut output) = (0, TranslatedRequests { out, forms });
        while at < input.len() && output.out.len() < OUTPUT_PAUSE {
            let rest = &input[at..];
            let used = match self.position {
                Position::Line => self.line(rest, &mut output)?,
                Position::Keys(form) => self.keys(rest, form, &mut output)?,
                Position::SkippedLine => {
                    let end = memchr(b'\n', rest);
                    if end.is_some() {
                        self.position = Position::Line;
                    }
                    end.map_or(rest.len(), |end| end + 1)
                }
                Position::Value(missing) => {
                    let bytes = missing.min(rest.len());
                    output.out.extend_from_slice(&rest[..bytes]);
                    self.value_passed(bytes);
                    bytes
                }
                Position::ValueEnd => match rest.get(..2) {
                    Some(end) => {
                        output.out.extend_from_slice(b"\r\n");
                        push_bulk(output.out, if end == b"\r\n" { b"1" } else { b"0" });
                        self.position = Position::Line;
                        2
                    }
                    None => 0,
                },
                Position::SkippedValue(left) => {
                    let bytes = left.min(rest.len());
                    self.position = if bytes == left { Position::Line } else { Position::SkippedValue(left - bytes) };
                    bytes
                }
                Position::Credentials(len) => self.credentials(rest, len, &mut output),
            };
            if used == 0 {
                break;
            }
            at += used;
        }
        Ok(at)
    }

    /// Translates a command line, or the start of a list of keys.
    fn line(&mut self, input: &[u8], output: &mut TranslatedRequests<'_>) -> Result<usize, NotMemcached> {
        // Only these two may have lines of any length.
        let command = ["get ", "gets "].into_iter().find(|command| input.starts_with(command.as_bytes()));
        if let Some(command) = command {
            if self.awaits_login {
                self.position = Position::SkippedLine;
                output.text("CLIENT_ERROR unauthenticated");
            } else {
                let form = GetForm { command: command.trim_end(), exptime: None, has_keys: false };
                self.position = Position::Keys(form);
            }
            return Ok(command.len());
        }
        let Some(end) = memchr(b'\n', &input[..input.len().min(LINE_MAX)]) else {
            return if input.len() < LINE_MAX { Ok(0) } else { Err(NotMemcached::LongLine) };
        };
        let line = input[..end].strip_suffix(b"\r").unwrap_or(&input[..end]);
        let mut words = [&b""[..]; WORDS_MAX];
        let mut count = 0;
        for word in line.split(|&byte| byte == b' ').filter(|word| !word.is_empty()).take(WORDS_MAX) {
            words[count] = word;
            count += 1;
        }
        if let ([command @ (b"gat" | b"gats"), exptime, _, ..], 3..) = (&words[..count], count) {
            let Some(exptime) = parse(exptime) else {
                output.text("CLIENT_ERROR invalid exptime argument");
                return Ok(end + 1);
            };
            let command = if command.len() == 3 { "gat" } else { "gats" };
            self.position = Position::Keys(GetForm { command, exptime: Some(exptime), has_keys: false });
            return Ok(end_of_words(input, 2));
        }
        self.command(&words[..count], output)?;
        Ok(end + 1)
    }

    /// Translates the next key of a list. Whether it is the last one has to be known, as its reply then ends that of the
    /// command.
    fn keys(
        &mut self,
        input: &[u8],
        form: GetForm,
        output: &mut TranslatedRequests<'_>,
    ) -> Result<usize, NotMemcached> {
        let spaces = input.iter().take_while(|&&byte| byte == b' ').count();
        if spaces > 0 {
            return Ok(spaces);
        }
        let len = input.iter().take(KEY_LEN_MAX + 2).position(|&byte| byte == b' ' || byte == b'\n');
        let Some(len) = len else {
            return if input.len() < KEY_LEN_MAX + 2 { Ok(0) } else { Ok(self.reject_keys(output)) };
        };
        let Some(spaces) = input[len..].iter().position(|&byte| byte != b' ') else {
            return if input.len() < LINE_MAX { Ok(0) } else { Err(NotMemcached::LongLine) };
        };
        let next = len + spaces;
        let line_end = match &input[next..] {
            [b'\n', ..] => 1,
            [b'\r', b'\n', ..] => 2,
            [b'\r'] => return Ok(0),
            _ => 0,
        };
        let key = if spaces == 0 { input[..len].strip_suffix(b"\r").unwrap_or(&input[..len]) } else { &input[..len] };
        if key.len() > KEY_LEN_MAX {
            return Ok(self.reject_keys(output));
        }
        let is_last = line_end > 0;
        self.position = if is_last { Position::Line } else { Position::Keys(GetForm { has_keys: true, ..form }) };
        match form.exptime {
            _ if key.is_empty() && !form.has_keys => output.text("ERROR"),
            None => output.request(&[b"MEMCACHED.GET", key, form.command.as_bytes()], ReplyForm::Value { is_last }),
            Some(exptime) => {
                let exptime = exptime.to_string();
                let words = [b"MEMCACHED.TOUCH", key, form.command.as_bytes(), exptime.as_bytes()];
                output.request(&words, ReplyForm::Value { is_last });
            }
        }
        Ok(next + line_end)
    }

    /// Ends a list at a key that is too long. Returns a byte of that key; the rest of the line is skipped.
    fn reject_keys(&mut self, output: &mut TranslatedRequests<'_>) -> usize {
        self.position = Position::SkippedLine;
        output.text(BAD_LINE);
        1
    }

    /// Translates a complete command line, except for lists of keys.
    fn command(&mut self, words: &[&[u8]], output: &mut TranslatedRequests<'_>) -> Result<(), NotMemcached> {
        let [command, args @ ..] = words else {
            output.text("ERROR");
            return Ok(());
        };
        // Classic commands may end with this word.
        let is_silent = args.last().is_some_and(|last| *last == b"noreply");
        let form = if is_silent { ReplyForm::Silent } else { ReplyForm::Text };
        let plain = &args[..args.len() - usize::from(is_silent)];
        match (*command, plain) {
            (b"quit", _) => output.request(&[b"QUIT"], ReplyForm::Silent),
            (command, _) if command.starts_with(b"*") => return Err(NotMemcached::RedisProtocol),
            (b"POST" | b"Host:", _) => return Err(NotMemcached::Http),
            (b"set" | b"add" | b"replace" | b"append" | b"prepend", [key, flags, exptime, len]) => {
                self.store(key, len, &[command, flags, exptime], form, output);
            }
            (b"cas", [key, flags, exptime, len, cas]) => {
                self.store(key, len, &[command, flags, exptime, cas], form, output);
            }
            (b"ms", [key, len, flags @ ..]) if !is_silent => {
                let words: Vec<&[u8]> = std::iter::once(*command).chain(flags.iter().copied()).collect();
                self.store(key, len, &words, form, output);
            }
            _ if self.awaits_login => output.text("CLIENT_ERROR unauthenticated"),
            (b"mg" | b"me" | b"md" | b"ma", [key, flags @ ..]) if !is_silent => {
                let has = |wanted: u8| flags.iter().any(|flag| flag[0] == wanted);
                let name: &[u8] = match *command {
                    b"md" => b"MEMCACHED.DELETE",
                    b"ma" => b"MEMCACHED.INCR",
                    _ if has(b'T') => b"MEMCACHED.TOUCH",
                    _ => b"MEMCACHED.GET",
                };
                match decoded(key, flags) {
                    Ok(key) => {
                        let words: Vec<&[u8]> =
                            [name, &key, command].into_iter().chain(flags.iter().copied()).collect();
                        output.request(&words, form);
                    }
                    Err(error) => output.text(error),
                }
            }
            (b"mn", _) => output.text("MN"),
            (b"delete", [key] | [key, b"0"]) => output.on_key(b"MEMCACHED.DELETE", key, &[command], form),
            (b"delete", [_, _, ..]) => {
                output.reply("CLIENT_ERROR bad command line format.  Usage: delete <key> [noreply]", form);
            }
            (b"incr" | b"decr", [key, delta]) => output.on_key(b"MEMCACHED.INCR", key, &[command, delta], form),
            (b"touch", [key, exptime]) => output.on_key(b"MEMCACHED.TOUCH", key, &[command, exptime], form),
            (b"flush_all", [] | [b"0"]) => output.request(&[b"FLUSHDB"], form),
            (b"flush_all", [_]) => {
                output.reply("CLIENT_ERROR flush_all with a delay is not supported", form);
            }
            (b"version", []) => output.text(VERSION_LINE),
            (b"verbosity", [_, ..]) => output.reply("OK", form),
            (b"stats", args) => {
                output.request(&[&[&b"MEMCACHED.STATS"[..]], args].concat(), ReplyForm::Text);
            }
            _ => output.text("ERROR"),
        }
        Ok(())
    }

    /// Starts a command with a value of `len` bytes, which follow the line.
    fn store(&mut self, key: &[u8], len: &[u8], words: &[&[u8]], form: ReplyForm, output: &mut TranslatedRequests<'_>) {
        let Some(len) = parse(len).and_then(|len: i32| usize::try_from(len).ok()) else {
            return output.reply(BAD_LINE, form);
        };
        if self.awaits_login {
            if words[0] != b"set" || len > CREDENTIALS_MAX {
                self.position = Position::SkippedValue(len + 2);
                return output.text("CLIENT_ERROR unauthenticated");
            }
            self.position = Position::Credentials(len);
            return;
        }
        let flags = if words[0] == b"ms" { &words[1..] } else { &[] };
        let key = match decoded(key, flags) {
            Ok(key) if len <= self.value_len_max => key,
            result => {
                self.position = Position::SkippedValue(len + 2);
                if let (Ok(key), b"set") = (&result, words[0]) {
                    // No client may mistake the old value for the new one.
                    output.request(&[b"MEMCACHED.DELETE", key, b"delete"], ReplyForm::Silent);
                }
                return output.reply(result.err().unwrap_or("SERVER_ERROR object too large for cache"), form);
            }
        };
        output.out.push(b'*');
        push_integer(output.out, words.len() + 4);
        output.out.extend_from_slice(b"\r\n");
        [&b"MEMCACHED.SET"[..], &key].iter().chain(words).for_each(|word| push_bulk(output.out, word));
        output.out.push(b'$');
        push_integer(output.out, len);
        output.out.extend_from_slice(b"\r\n");
        output.forms.push_back(form);
        self.position = if len == 0 { Position::ValueEnd } else { Position::Value(len) };
    }

    /// Logs in with a data block of user name and password. Returns 0 if it is incomplete.
    fn credentials(&mut self, input: &[u8], len: usize, output: &mut TranslatedRequests<'_>) -> usize {
        let Some(block) = input.get(..len + 2) else { return 0 };
        self.position = Position::Line;
        match block.strip_suffix(b"\r\n") {
            None => output.text("CLIENT_ERROR bad command line termination"),
            Some(text) => {
                let mut words = text.split(|&byte| byte == b' ').filter(|word| !word.is_empty());
                match (words.next(), words.next()) {
                    (Some(user), Some(password)) => {
                        // Requests that arrive together with the password follow a login that will succeed.
                        self.awaits_login = false;
                        output.request(&[b"AUTH", user, password], ReplyForm::Login);
                    }
                    _ => output.text("CLIENT_ERROR bad authentication token format"),
                }
            }
        }
        len + 2
    }
}

/// The key that a command names. The flag `b` says that it is encoded in Base64.
fn decoded(key: &[u8], flags: &[&[u8]]) -> Result<Vec<u8>, &'static str> {
    if key.len() > KEY_LEN_MAX {
        return Err(BAD_LINE);
    }
    if !flags.iter().any(|flag| flag[0] == b'b') {
        return Ok(key.to_vec());
    }
    BASE64.decode(key).ok().filter(|key| !key.is_empty()).ok_or("CLIENT_ERROR error decoding key")
}

/// The offset behind the first words of a line.
fn end_of_words(line: &[u8], words: usize) -> usize {
    let mut at = 0;
    for _ in 0..words {
        at += line[at..].iter().take_while(|&&byte| byte == b' ').count();
        at += line[at..].iter().take_while(|&&byte| byte != b' ').count();
    }
    at
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// The buffers that take the translated requests and the forms of their replies.
struct TranslatedRequests<'a> {
    out: &'a mut Vec<u8>,
    forms: &'a mut VecDeque<ReplyForm>,
}

impl TranslatedRequests<'_> {
    fn request(&mut self, words: &[&[u8]], form: ReplyForm) {
        push_command(self.out, words.iter().copied());
        self.forms.push_back(form);
    }

    /// A request that names a key, which must not be too long.
    fn on_key(&mut self, name: &[u8], key: &[u8], words: &[&[u8]], form: ReplyForm) {
        match key.len() {
            0..=KEY_LEN_MAX => self.request(&[&[name, key], words].concat(), form),
            _ => self.reply(BAD_LINE, form),
        }
    }

    /// A reply of one line.
    fn text(&mut self, line: &'static str) {
        self.reply(line, ReplyForm::Text);
    }

    /// Like [`TranslatedRequests::text`], unless the client wants no reply. A request without effect passes through the connection, so
    /// that the line follows the replies to earlier commands.
    fn reply(&mut self, line: &'static str, form: ReplyForm) {
        self.request(&[b"PING"], if form == ReplyForm::Silent { form } else { ReplyForm::Line(line) });
    }
}
