//! The gates that a command passes before it runs. Each is a small pure function.

mod missing_features;

use larder_base::quote;
use larder_commands::table::CommandSet;
use larder_engine::clients::Pause;
use larder_engine::command_info::CommandInfo;
use larder_engine::row::{Flags, Secrets};
use larder_request::error_reply::ErrorReply;
use larder_request::words::RequestWords;

/// Finds the row of a request, or that of its subcommand.
#[inline]
pub fn find(words: RequestWords<'_>) -> Result<&'static CommandInfo, ErrorReply> {
    find_in(CommandSet::Client, words)
}

/// Like [`find`], among the commands of any kind of connection.
#[inline]
pub fn find_in(commands: CommandSet, words: RequestWords<'_>) -> Result<&'static CommandInfo, ErrorReply> {
    let info = commands.find(words.get(0)).ok_or_else(|| unknown(words))?;
    if info.subcommands.is_empty() || words.len() < 2 {
        return Ok(info);
    }
    match info.subcommand(words.get(1)) {
        Some(sub) => Ok(sub),
        None => Err(ErrorReply::UnknownSubcommand { name: info.row.name, sub: words.get(1).to_vec() }),
    }
}

/// Logs that a connection is closed because of [`is_http`], and where the request belongs.
#[cold]
pub fn log_http(address: &dyn std::fmt::Display, admin_port: u16) {
    let port = if admin_port == 0 { "off".to_owned() } else { admin_port.to_string() };
    tracing::warn!(%address, "closed: an HTTP request on the port for Redis clients; HTTP belongs on admin-port, which is {port}");
}

/// Whether a request is the first line or a header of an HTTP request. A malicious web page could send commands in the
/// body, so the connection closes before that is read.
pub fn is_http(words: RequestWords<'_>) -> bool {
    [&b"post"[..], b"host:"].iter().any(|name| words.get(0).eq_ignore_ascii_case(name))
}

/// The maximum bytes of arguments in the error for an unknown command.
const SHOWN_MAX: usize = 128;

fn unknown(words: RequestWords<'_>) -> ErrorReply {
    let mut args = Vec::new();
    for word in words.iter().skip(1) {
        if args.len() >= SHOWN_MAX {
            break;
        }
        let room = SHOWN_MAX - args.len();
        args.push(b'\'');
        args.extend_from_slice(&word[..word.len().min(room)]);
        args.extend_from_slice(b"' ");
    }
    if let Some(feature) = missing_features::of_command(words.get(0)) {
        args.extend_from_slice(format!("(Larder does not have {feature})").as_bytes());
    }
    ErrorReply::UnknownCommand { name: words.get(0).to_vec(), args }
}

/// Whether the command accepts this number of words.
#[inline]
pub fn arity(info: &'static CommandInfo, words: usize) -> Result<(), ErrorReply> {
    if info.accepts_word_count(words) { Ok(()) } else { Err(ErrorReply::Arity(info.name.as_str().into())) }
}

/// Whether the connection has logged in, or the command does not require that.
#[inline]
pub fn login(authenticated: bool, flags: Flags) -> Result<(), ErrorReply> {
    if authenticated || flags.contains(Flags::NO_AUTH) { Ok(()) } else { Err(ErrorReply::NoAuth) }
}

/// Whether a connection with subscriptions may run the command. In RESP2 it could not tell most replies from messages.
#[inline]
pub fn subscriber(is_subscriber: bool, info: &CommandInfo) -> Result<(), ErrorReply> {
    if !is_subscriber || info.row.flags.contains(Flags::WHILE_SUBSCRIBED) {
        return Ok(());
    }
    Err(ErrorReply::owned(format!(
        "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
        info.name
    )))
}

/// Whether the command may run while data is loading.
#[inline]
pub fn loading(is_loading: bool, flags: Flags) -> Result<(), ErrorReply> {
    if !is_loading || flags.contains(Flags::LOADING) { Ok(()) } else { Err(LOADING) }
}

const LOADING: ErrorReply = ErrorReply::text("LOADING Redis is loading the dataset in memory");

/// Whether the command may run while the disk refuses data. Writes may not, nor may `PING`, which clients use as a health
/// check.
#[inline]
pub fn disk(refusal: Option<ErrorReply>, flags: Flags) -> Result<(), ErrorReply> {
    match refusal {
        Some(refusal) if flags.intersects(Flags::WRITE | Flags::REPORTS_DISK) => Err(refusal),
        _ => Ok(()),
    }
}

/// Whether the primary may send this command in its stream. Commands that stop, configure or redirect a node are
/// refused. Reads are useless there, but harmless.
pub fn stream(info: &CommandInfo) -> Result<(), ErrorReply> {
    let allowed = Flags::WRITE.union(Flags::MAY_REPLICATE).union(Flags::READONLY).union(Flags::IN_STREAM);
    if info.row.flags.intersects(allowed) { Ok(()) } else { Err(NO_STREAM) }
}

const NO_STREAM: ErrorReply =
    ErrorReply::text("ERR this command is not allowed in a replication stream and was skipped");

/// The refusal of a command that would change the connection between two nodes instead of its client's.
pub fn changes_connection(info: &CommandInfo) -> ErrorReply {
    ErrorReply::owned(format!(
        "ERR '{}' changes the connection, but another node has the keys and runs these commands; send it on its own",
        info.name
    ))
}

/// The end of a pause that delays the command. `flags` include those of the commands that it runs.
#[inline]
pub fn pause(pause: Option<Pause>, info: &CommandInfo, flags: Flags) -> Option<u64> {
    let pause = pause?;
    // `CLIENT` must keep working, or the pause could not be ended.
    let exempt = info.row.flags.intersects(Flags::IGNORES_PAUSE | Flags::NO_AUTH);
    let writes = flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE);
    (!exempt && (writes || !pause.writes_only)).then_some(pause.until_ms)
}

/// The words of a request for logs and monitors, with passwords redacted.
pub fn redacted<'a>(info: &CommandInfo, words: RequestWords<'a>) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
    let (secrets, depth) = (info.row.secrets, info.depth);
    let is_secret = move |index: usize| match secrets {
        Secrets::None => false,
        Secrets::All => index >= depth,
        Secrets::After(tokens, count) => (1..=count.min(index)).any(|back| {
            let word = words.get(index - back);
            tokens.iter().any(|token| word.eq_ignore_ascii_case(token.as_bytes()))
        }),
    };
    (0..words.len()).map(move |index| if is_secret(index) { b"(redacted)" } else { words.get(index) })
}

/// The line that `MONITOR` shows for a command.
pub fn monitor_line<'a>(now_us: u128, db: usize, address: &str, words: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut line = format!("+{}.{:06} [{db} {address}]", now_us / 1_000_000, now_us % 1_000_000).into_bytes();
    for word in words {
        line.push(b' ');
        quote::push_quoted(&mut line, word);
    }
    line.extend_from_slice(b"\r\n");
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_request::words::Span;

    fn words(line: &str) -> (Vec<u8>, Vec<Span>) {
        let mut spans = Vec::new();
        let mut start = 0;
        for word in line.split(' ') {
            spans.push(Span { start, len: word.len() as u32 });
            start += word.len() as u32 + 1;
        }
        (line.as_bytes().to_vec(), spans)
    }

    #[test]
    fn the_error_for_an_unknown_command_has_its_arguments() {
        let (buffer, spans) = words("NOSUCH a b");
        let error = find(RequestWords { buffer: &buffer, spans: &spans }).err().unwrap();
        assert_eq!(error.to_string(), "ERR unknown command 'NOSUCH', with args beginning with: 'a' 'b' ");
    }

    #[test]
    fn most_commands_require_a_login() {
        assert_eq!(login(false, Flags::FAST), Err(ErrorReply::NoAuth));
        assert_eq!(login(false, Flags::FAST.union(Flags::NO_AUTH)), Ok(()));
        assert_eq!(login(true, Flags::FAST), Ok(()));
    }

    #[test]
    fn passwords_are_redacted() {
        let seen = |line: &str| {
            let (buffer, spans) = words(line);
            let words = RequestWords { buffer: &buffer, spans: &spans };
            let shown: Vec<_> = redacted(find(words).ok().unwrap(), words).map(String::from_utf8_lossy).collect();
            shown.join(" ")
        };
        assert_eq!(seen("AUTH default secret"), "AUTH (redacted) (redacted)");
        assert_eq!(seen("HELLO 3 AUTH default secret SETNAME x"), "HELLO 3 AUTH (redacted) (redacted) SETNAME x");
        assert_eq!(
            seen("CONFIG SET requirepass secret port 1 masterauth secret"),
            "CONFIG SET requirepass (redacted) port 1 masterauth (redacted)"
        );
        assert_eq!(seen("ECHO secret"), "ECHO secret");
    }

    #[test]
    fn monitor_lines_are_quoted() {
        let (buffer, spans) = words("SET a\nb c");
        let line = monitor_line(
            1_700_000_000_000_123,
            3,
            "127.0.0.1:5",
            RequestWords { buffer: &buffer, spans: &spans }.iter(),
        );
        assert_eq!(line, b"+1700000000.000123 [3 127.0.0.1:5] \"SET\" \"a\\nb\" \"c\"\r\n");
    }
}
