//! LCS: the longest common subsequence of two strings.

use super::*;
use larder_base::lcs::{self, LcsError};

pub const LCS: Command = Command {
    name: "LCS",
    run: lcs,
    summary: "Finds the longest common subsequence of two strings.",
    complexity: "O(N*M) for strings of N and M bytes",
    since: "7.0.0",
    args: &[
        key("key1", KeyAccess::Read),
        key("key2", KeyAccess::Read),
        token("len", "LEN").optional(),
        token("idx", "IDX").optional(),
        int("min-match-len").after("MINMATCHLEN").optional(),
        token("withmatchlen", "WITHMATCHLEN").optional(),
    ],
    flags: Flags::READONLY,
    ..STRING
};

/// The options of LCS.
#[derive(Default)]
struct LcsOptions {
    len: bool,
    idx: bool,
    /// The minimum length of the matches that `IDX` returns.
    match_len_min: usize,
    with_match_len: bool,
}

fn lcs(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (one, other) = (args.key()?, args.key()?);
    // The store lends out one value at a time, so the first one is copied.
    let mut a = Vec::new();
    match read_value(&mut cx.store, one)? {
        Some(entry) => entry.value().append_to(&mut a),
        None => cx.event_miss(one),
    }
    let mut text = ValueBuffer::default();
    let b = match read_value(&mut cx.store, other)? {
        Some(entry) => value_bytes(entry.value(), &mut text),
        None => {
            cx.event_miss(other);
            &[]
        }
    };
    let options = LcsOptions::parse(args)?;
    let memory_max = cx.engine.tuning.bulk_len_max() as u64;
    if options.idx {
        reply_matches(cx.reply, &a, b, &options, memory_max)?;
    } else if options.len {
        cx.reply.count(lcs::length(&a, b, memory_max).map_err(lcs_error)?);
    } else {
        cx.reply.bulk(&lcs::subsequence(&a, b, memory_max).map_err(lcs_error)?);
    }
    REPLIED
}

/// Like [`read`], but with the error text that LCS has for keys of another type.
fn read_value<'a>(store: &'a mut LockedKeys<'_>, key: Key<'_>) -> Result<Option<CacheEntry<'a>>, ErrorReply> {
    read(store, key).map_err(|_| ErrorReply::text("ERR The specified keys must contain string values"))
}

fn lcs_error(error: LcsError) -> ErrorReply {
    ErrorReply::owned(format!("ERR {error}"))
}

/// Replies with the matching ranges, from the last to the first, and with the total length.
fn reply_matches(
    reply: &mut Reply,
    a: &[u8],
    b: &[u8],
    options: &LcsOptions,
    memory_max: u64,
) -> Result<(), ErrorReply> {
    let (matches, len) = lcs::ranges(a, b, options.match_len_min, memory_max).map_err(lcs_error)?;
    reply.map(2);
    reply.text("matches");
    reply.array(matches.len());
    for found in matches {
        reply.array(2 + usize::from(options.with_match_len));
        for (first, last) in [found.a, found.b] {
            reply.array(2);
            reply.count(first);
            reply.count(last);
        }
        if options.with_match_len {
            reply.count(found.match_length());
        }
    }
    reply.text("len");
    reply.count(len);
    Ok(())
}

impl LcsOptions {
    fn parse(args: &mut Args<'_>) -> Result<LcsOptions, ErrorReply> {
        let mut options = LcsOptions::default();
        while !args.is_empty() {
            if args.take("LEN") {
                options.len = true;
            } else if args.take("IDX") {
                options.idx = true;
            } else if args.take("WITHMATCHLEN") {
                options.with_match_len = true;
            } else if args.len() > 1 && args.take("MINMATCHLEN") {
                options.match_len_min = args.int()?.max(0) as usize;
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        if options.idx && options.len {
            return Err(ErrorReply::text("ERR If you want both the length and indexes, please just use IDX."));
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    fn client() -> TestClient {
        let mut client = TestClient::new();
        client.check("MSET a ohmytext b mynewtext n 12345 m 1245", "+OK");
        client
    }

    #[test]
    fn lcs_returns_the_subsequence_or_its_length() {
        let mut client = client();
        client.check("LCS a b", "$6 mytext");
        client.check("LCS a b LEN", ":6");
        client.check("LCS n m", "$4 1245");
        client.check("LCS a a LEN", ":8");
        client.check("LCS a absent", "$0");
        client.check("LCS absent b len", ":0");
        client.check("LCS a b WITHMATCHLEN MINMATCHLEN 9", "$6 mytext");
    }

    #[test]
    fn matches_are_returned_from_the_end() {
        let mut client = client();
        client.check("LCS a b IDX", "*4 $7 matches *2 *2 *2 :4 :7 *2 :5 :8 *2 *2 :2 :3 *2 :0 :1 $3 len :6");
        client.check("LCS a b IDX MINMATCHLEN 4", "*4 $7 matches *1 *2 *2 :4 :7 *2 :5 :8 $3 len :6");
        let line = "LCS a b withmatchlen IDX MINMATCHLEN -4 minmatchlen 4";
        client.check(line, "*4 $7 matches *1 *3 *2 :4 :7 *2 :5 :8 :4 $3 len :6");
        client.check("LCS a absent IDX", "*4 $7 matches *0 $3 len :0");
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        let mut client = client();
        client.check("LCS a b IDX LEN", "-ERR If you want both the length and indexes, please just use IDX.");
        client.check("LCS a b FOO", "-ERR syntax error");
        client.check("LCS a b MINMATCHLEN", "-ERR syntax error");
        client.check("LCS a b MINMATCHLEN x", "-ERR value is not an integer or out of range");
    }

    #[test]
    fn strings_that_need_too_large_a_table_are_rejected() {
        let mut client = TestClient::new();
        client.check("SETRANGE a 19999 x", ":20000");
        client.check("SETRANGE b 19999 x", ":20000");
        let text = "-ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";
        client.check("LCS a b", text);
        client.check("LCS a b LEN", text);
        client.check("LCS a b IDX LEN", "-ERR If you want both the length and indexes, please just use IDX.");
    }
}
