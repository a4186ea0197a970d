//! Translates the commands of memcached's protocols into requests of the Redis protocol.
//!
//! Bytes are translated as they arrive: a data block is passed on without collecting it, and so is a long list of keys.
//! What a client can make this keep is one command line.

mod binary;

use super::packet::REQUEST_MAGIC;
use super::{KeyDump, ReplyForm};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use larder_base::number::push_integer;
use larder_commands::memcached::{KEY_LEN_MAX, VERSION_LINE};
use larder_replication::command_encoding::{push_bulk, push_command};
use memchr::memchr;
use std::collections::VecDeque;

/// The longest command line, as in memcached. Lists of keys have no limit.
const LINE_MAX: usize = 2048;

/// The most words of a command line. Only lists of keys are longer.
const WORDS_MAX: usize = 24;

/// The longest user name with its password.
const CREDENTIALS_MAX: usize = 1024;

/// Translation pauses at this size of the output, so that short keys cannot fill the memory with requests.
const OUTPUT_PAUSE: usize = 64 * 1024;

const BAD_LINE: &str = "CLIENT_ERROR bad command line format";

const BAD_EXPTIME: &str = "CLIENT_ERROR invalid exptime argument";

/// memcached numbers its slab classes below this. Here, all keys are in class 1.
const CLASSES: u32 = 64;

/// Why a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotMemcached {
    #[error("it began with the binary protocol, and then sent something else")]
    BrokenPacket,
    #[error("it speaks the Redis protocol; connect it to the Redis port (`port`)")]
    RedisProtocol,
    #[error("it sent an HTTP request, possibly a cross-protocol attack from a web page")]
    Http,
    #[error("it sent a command line of more than 2048 bytes")]
    LongLine,
}

/// What the next byte belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// A command line, or a packet.
    Line,
    /// The command after a dump that is still running.
    AfterDump,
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

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    /// No byte has arrived yet.
    Unknown,
    Text,
    Binary,
}

/// The state of the translation.
#[derive(Debug)]
pub(super) struct RequestTranslator {
    position: Position,
    protocol: Protocol,
    /// Whether the next `set` has the password, since the client has not logged in.
    awaits_login: bool,
    /// The longest value.
    value_len_max: usize,
}

impl RequestTranslator {
    pub(super) fn new(awaits_login: bool, value_len_max: usize) -> RequestTranslator {
        RequestTranslator { position: Position::Line, protocol: Protocol::Unknown, awaits_login, value_len_max }
    }

    /// Expects the password again, as the last one was wrong.
    pub(super) fn login_failed(&mut self) {
        self.awaits_login = true;
    }

    /// Whether translation has paused until a dump ends.
    pub(super) fn is_dumping(&self) -> bool {
        self.position == Position::AfterDump
    }

    /// Requests the next step of a dump.
    pub(super) fn continue_dump(&mut self, dump: KeyDump, out: &mut Vec<u8>, forms: &mut VecDeque<ReplyForm>) {
        self.dump(dump, &mut TranslatedRequests { out, forms });
    }

    /// Lets translation continue with the command after the dump.
    pub(super) fn end_dump(&mut self) {
        self.position = Position::Line;
    }

    /// The bytes that are missing from the current value. They are passed on unchanged.
    pub(super) fn missing_value(&self) -> usize {
        if let Position::Value(missing) = self.position { missing } else { 0 }
    }

    /// Records that bytes of the current value were passed on without [`RequestTranslator::translate`].
    pub(super) fn value_passed(&mut self, bytes: usize) {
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
    pub(super) fn translate(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
        forms: &mut VecDeque<ReplyForm>,
    ) -> Result<usize, NotMemcached> {
        if let (Protocol::Unknown, Some(&first)) = (self.protocol, input.first()) {
            self.protocol = if first == REQUEST_MAGIC { Protocol::Binary } else { Protocol::Text };
        }
        let (mut at, mut output) = (0, TranslatedRequests { out, forms });
        loop {
            if self.protocol == Protocol::Binary && self.position == Position::ValueEnd {
                self.end_value(true, &mut output);
            }
            if at == input.len() || output.out.len() >= OUTPUT_PAUSE {
                break;
            }
            let rest = &input[at..];
            let used = match self.position {
                Position::Line if self.protocol == Protocol::Binary => self.packet(rest, &mut output)?,
                Position::Line => self.line(rest, &mut output)?,
                Position::AfterDump => 0,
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
                        self.end_value(end == b"\r\n", &mut output);
                        2
                    }
                    None => 0,
                },
                Position::SkippedValue(left) => {
                    let bytes = left.min(rest.len());
                    self.skip(left - bytes);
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

    /// Drops the next bytes.
    fn skip(&mut self, bytes: usize) {
        self.position = if bytes == 0 { Position::Line } else { Position::SkippedValue(bytes) };
    }

    /// Translates a command line, or the start of a list of keys.
    fn line(&mut self, input: &[u8], output: &mut TranslatedRequests<'_>) -> Result<usize, NotMemcached> {
        let start = &input[..input.len().min(LINE_MAX)];
        let end = memchr(b'\n', start);
        let line = match end {
            Some(end) => start[..end].strip_suffix(b"\r").unwrap_or(&start[..end]),
            None if input.len() < LINE_MAX => return Ok(0),
            None => start,
        };
        let first = words_of(line).next().unwrap_or_default();
        // Only these may have lines of any length.
        if let Some(command) = ["get", "gets", "gat", "gats"].into_iter().find(|name| name.as_bytes() == first) {
            return Ok(self.start_keys(command, line, end.is_some(), output));
        }
        let end = end.ok_or(NotMemcached::LongLine)?;
        let mut words = [&b""[..]; WORDS_MAX];
        let mut count = 0;
        for word in words_of(line).take(WORDS_MAX) {
            words[count] = word;
            count += 1;
        }
        self.command(&words[..count], output)?;
        Ok(end + 1)
    }

    /// Translates the words before a list of keys. `line` is the whole line, or the start of a long one.
    fn start_keys(
        &mut self,
        command: &'static str,
        line: &[u8],
        is_whole: bool,
        output: &mut TranslatedRequests<'_>,
    ) -> usize {
        let touches = command.starts_with("gat");
        let mut words = words_of(line).skip(1);
        let exptime_word = if touches { words.next() } else { None };
        let exptime: Option<i32> = exptime_word.and_then(parse);
        let at = end_of_words(line, 1 + usize::from(touches));
        let lacks_keys = is_whole && line[at..].iter().all(|&byte| byte == b' ');
        let reply = match () {
            () if self.awaits_login => "CLIENT_ERROR unauthenticated",
            () if lacks_keys && exptime_word.is_none() => "ERROR",
            () if touches && exptime.is_none() => BAD_EXPTIME,
            () if lacks_keys => "END",
            () if line.len() > KEY_LEN_MAX && words.any(|key| key.len() > KEY_LEN_MAX) => BAD_LINE,
            () => {
                self.position = Position::Keys(GetForm { command, exptime, has_keys: false });
                return at;
            }
        };
        self.position = Position::SkippedLine;
        output.text(reply);
        at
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
        // Classic commands may end with this word. As in memcached, any other word in its place is ignored.
        let is_silent = args.last().is_some_and(|last| *last == b"noreply");
        let form = if is_silent { ReplyForm::Silent } else { ReplyForm::Text };
        match (*command, args) {
            (b"quit", _) => output.request(&[b"QUIT"], ReplyForm::Silent),
            (command, _) if command.starts_with(b"*") => return Err(NotMemcached::RedisProtocol),
            (b"POST" | b"Host:", _) => return Err(NotMemcached::Http),
            (command, [_, version]) if version.starts_with(b"HTTP/") && command.iter().all(u8::is_ascii_uppercase) => {
                return Err(NotMemcached::Http);
            }
            (
                b"set" | b"add" | b"replace" | b"append" | b"prepend",
                [key, flags, exptime, len] | [key, flags, exptime, len, _],
            ) => self.store(key, len, &[command, flags, exptime], form, output),
            (b"cas", [key, flags, exptime, len, cas] | [key, flags, exptime, len, cas, _]) => {
                self.store(key, len, &[command, flags, exptime, cas], form, output);
            }
            (b"ms", [key, len, flags @ ..]) => {
                let words: Vec<&[u8]> = std::iter::once(*command).chain(flags.iter().copied()).collect();
                self.store(key, len, &words, ReplyForm::Text, output);
            }
            _ if self.awaits_login => output.text("CLIENT_ERROR unauthenticated"),
            (b"ms", [_]) => output.text(BAD_LINE),
            (b"mg" | b"me" | b"md" | b"ma", [key, flags @ ..]) => output.meta(command, key, flags),
            (b"mn", _) => output.text("MN"),
            (b"delete", [key]) => output.on_key(b"MEMCACHED.DELETE", key, &[command], ReplyForm::Text),
            (b"delete", [key, b"0"] | [key, b"noreply"] | [key, b"0", b"noreply"]) => {
                output.on_key(b"MEMCACHED.DELETE", key, &[command], form);
            }
            (b"delete", [_, _] | [_, _, _]) => {
                output.reply("CLIENT_ERROR bad command line format.  Usage: delete <key> [noreply]", form);
            }
            (b"incr" | b"decr", [key, delta] | [key, delta, _]) => {
                output.on_key(b"MEMCACHED.INCR", key, &[command, delta], form);
            }
            (b"touch", [key, exptime] | [key, exptime, _]) => {
                output.on_key(b"MEMCACHED.TOUCH", key, &[command, exptime], form);
            }
            (b"flush_all", [] | [b"noreply"]) => output.flush(0, form),
            (b"flush_all", [delay] | [delay, _]) => match parse(delay) {
                Some(delay) => output.flush(delay, form),
                None => output.reply(BAD_EXPTIME, form),
            },
            (b"version", _) => output.text(VERSION_LINE),
            (b"verbosity", [level] | [level, _]) => {
                output.reply(if parse::<u32>(level).is_some() { "OK" } else { BAD_LINE }, form);
            }
            (b"stats", [b"reset", ..]) => output.request(&[b"CONFIG", b"RESETSTAT"], ReplyForm::Success("RESET")),
            (b"stats", [b"cachedump", rest @ ..]) => self.cachedump(rest, output),
            (b"stats", args) => {
                output.request(&[&[&b"MEMCACHED.STATS"[..]], args].concat(), ReplyForm::Text);
            }
            (b"lru_crawler", [b"metadump", classes]) => self.metadump(classes, output),
            (_, [.., last]) if last.starts_with(b"HTTP/") => return Err(NotMemcached::Http),
            _ => output.text("ERROR"),
        }
        Ok(())
    }

    /// Translates `stats cachedump`, whose arguments are a class and the most keys. 0 means all.
    fn cachedump(&mut self, args: &[&[u8]], output: &mut TranslatedRequests<'_>) {
        let [class, limit, ..] = args else { return output.text("CLIENT_ERROR bad command line") };
        match (parse::<u32>(class), parse::<usize>(limit)) {
            (Some(1), Some(limit)) => {
                let keys_left = if limit == 0 { usize::MAX } else { limit };
                self.dump(KeyDump { format: "CACHEDUMP", cursor: 0, keys_left }, output);
            }
            (Some(CLASSES..), Some(_)) => output.text("CLIENT_ERROR Illegal slab id"),
            (Some(_), Some(_)) => output.text("END"),
            _ => output.text(BAD_LINE),
        }
    }

    /// Translates `lru_crawler metadump`, whose argument is `all`, `hash` or a list of classes.
    fn metadump(&mut self, classes: &[u8], output: &mut TranslatedRequests<'_>) {
        let classes: Option<Vec<u32>> = match classes {
            b"all" | b"hash" => Some(vec![1]),
            list => list.split(|&byte| byte == b',').map(parse).collect(),
        };
        match classes.filter(|classes| classes.iter().all(|class| (1..CLASSES).contains(class))) {
            Some(classes) if classes.contains(&1) => {
                self.dump(KeyDump { format: "METADUMP", cursor: 0, keys_left: usize::MAX }, output);
            }
            Some(_) => output.text("END"),
            None => output.text("BADCLASS invalid class id"),
        }
    }

    /// Requests a step of a dump. Later commands wait for its end.
    fn dump(&mut self, dump: KeyDump, output: &mut TranslatedRequests<'_>) {
        let cursor = dump.cursor.to_string();
        output.request(&[b"MEMCACHED.DUMP", cursor.as_bytes(), dump.format.as_bytes()], ReplyForm::Dump(dump));
        self.position = Position::AfterDump;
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
                    output.delete_silently(key);
                }
                return output.reply(result.err().unwrap_or("SERVER_ERROR object too large for cache"), form);
            }
        };
        self.start_value(&key, words, len, form, output);
    }

    /// Writes a request up to its value of `len` bytes. `words` are the command and its options.
    fn start_value(
        &mut self,
        key: &[u8],
        words: &[&[u8]],
        len: usize,
        form: ReplyForm,
        output: &mut TranslatedRequests<'_>,
    ) {
        output.out.push(b'*');
        push_integer(output.out, words.len() + 4);
        output.out.extend_from_slice(b"\r\n");
        [&b"MEMCACHED.SET"[..], key].iter().chain(words).for_each(|word| push_bulk(output.out, word));
        output.out.push(b'$');
        push_integer(output.out, len);
        output.out.extend_from_slice(b"\r\n");
        output.forms.push_back(form);
        self.position = if len == 0 { Position::ValueEnd } else { Position::Value(len) };
    }

    /// Writes the rest of a request after its value.
    fn end_value(&mut self, is_complete: bool, output: &mut TranslatedRequests<'_>) {
        output.out.extend_from_slice(b"\r\n");
        push_bulk(output.out, if is_complete { b"1" } else { b"0" });
        self.position = Position::Line;
    }

    /// Logs in with a data block of user name and password. Returns 0 if it is incomplete.
    fn credentials(&mut self, input: &[u8], len: usize, output: &mut TranslatedRequests<'_>) -> usize {
        let Some(block) = input.get(..len + 2) else { return 0 };
        self.position = Position::Line;
        match block.strip_suffix(b"\r\n") {
            None => output.text("CLIENT_ERROR bad command line termination"),
            Some(text) => {
                let mut words = words_of(text);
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

fn words_of(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|&byte| byte == b' ').filter(|word| !word.is_empty())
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

    /// A meta command without a value.
    fn meta(&mut self, command: &[u8], key: &[u8], flags: &[&[u8]]) {
        let name: &[u8] = match command {
            b"md" => b"MEMCACHED.DELETE",
            b"ma" => b"MEMCACHED.INCR",
            _ if flags.iter().any(|flag| flag[0] == b'T') => b"MEMCACHED.TOUCH",
            _ => b"MEMCACHED.GET",
        };
        match decoded(key, flags) {
            Ok(key) => {
                let words: Vec<&[u8]> = [name, &key, command].into_iter().chain(flags.iter().copied()).collect();
                self.request(&words, ReplyForm::Text);
            }
            Err(error) => self.text(error),
        }
    }

    /// Deletes a key whose new value is refused, so that no client mistakes the old value for the new one.
    fn delete_silently(&mut self, key: &[u8]) {
        self.request(&[b"MEMCACHED.DELETE", key, b"delete"], ReplyForm::Silent);
    }

    /// `flush_all`, whose delay has the format of a TTL.
    fn flush(&mut self, delay: i32, form: ReplyForm) {
        if delay > 0 {
            self.request(&[b"FLUSHDB", b"STRINGS", b"DELAY", delay.to_string().as_bytes()], form);
        } else {
            self.request(&[b"FLUSHDB", b"STRINGS"], form);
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
