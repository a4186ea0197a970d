//! Finding an element: `LPOS`.

use super::*;

pub const LPOS: Command = Command {
    name: "LPOS",
    run: lpos,
    summary: "Returns the indexes of matching elements in a list.",
    complexity: "O(N) for N compared elements",
    since: "6.0.6",
    args: &[
        key("key", KeyAccess::Read),
        text("element"),
        int("rank").after("RANK").optional(),
        int("num-matches").after("COUNT").optional(),
        int("len").after("MAXLEN").optional(),
    ],
    flags: Flags::READONLY,
    ..LIST
};

const RANK_ZERO: ErrorReply = ErrorReply::text(
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
     or use negative to start from the end of the list",
);

/// The options of `LPOS`.
struct LposOptions {
    /// The end to search from.
    end: ListEnd,
    /// How many matches to skip.
    skip: usize,
    /// The maximum number of matches. `None` replies with one position instead of an array.
    count: Option<usize>,
    /// The maximum number of elements to compare.
    len_max: usize,
}

impl LposOptions {
    fn parse(args: &mut Args<'_>) -> Result<LposOptions, ErrorReply> {
        let mut search = LposOptions { end: ListEnd::Head, skip: 0, count: None, len_max: usize::MAX };
        while !args.is_empty() {
            if args.take("RANK") {
                let rank = args.negatable()?;
                search.end = if rank < 0 { ListEnd::Tail } else { ListEnd::Head };
                search.skip = (rank.unsigned_abs() as usize).checked_sub(1).ok_or(RANK_ZERO)?;
            } else if args.take("COUNT") {
                search.count = Some(zero_as_unlimited(args.int_at_least(0, "ERR COUNT can't be negative")?));
            } else if args.take("MAXLEN") {
                search.len_max = zero_as_unlimited(args.int_at_least(0, "ERR MAXLEN can't be negative")?);
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        Ok(search)
    }

    /// Calls `visit` with the position of each match.
    fn run(&self, list: &List, element: &[u8], mut visit: impl FnMut(usize)) {
        let mut skip = self.skip;
        let mut left = self.count.unwrap_or(1);
        list.positions(element, self.end, self.len_max, |position| {
            if skip > 0 {
                skip -= 1;
                return true;
            }
            visit(position);
            left -= 1;
            left > 0
        });
    }
}

/// Converts a limit whose value 0 means "no limit".
fn zero_as_unlimited(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

fn lpos(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, element) = (args.key()?, args.word()?);
    let search = LposOptions::parse(args)?;
    let list = cx.store.read::<List>(key)?;
    let start = cx.reply.out.len();
    let mut found = 0;
    if let Some(list) = list {
        search.run(list, element, |position| {
            found += 1;
            cx.reply.count(position);
        });
    }
    if search.count.is_some() {
        cx.reply.insert_at(start, |reply| reply.array(found));
    } else if found == 0 {
        cx.reply.null();
    }
    REPLIED
}

#[cfg(test)]
mod tests {
    use super::super::tests::WRONG_TYPE;
    use larder_pipeline::testing::TestClient;

    #[test]
    fn positions_are_found_from_either_end() {
        let mut client = TestClient::new();
        client.check("RPUSH p a b c 1 2 3 c c", ":8");
        for (options, answer) in [
            ("c", ":2"),
            ("x", "$-1"),
            ("1", ":3"),
            ("01", "$-1"),
            ("c RANK 2", ":6"),
            ("c RANK 4", "$-1"),
            ("c rank -1", ":7"),
            ("c RANK -2 COUNT 0", "*2 :6 :2"),
            ("c COUNT 2", "*2 :2 :6"),
            ("c COUNT 0", "*3 :2 :6 :7"),
            ("c COUNT 2 RANK 4", "*0"),
            ("c COUNT 2 COUNT 1", "*1 :2"),
            ("c COUNT 0 MAXLEN 3", "*1 :2"),
            ("c COUNT 0 MAXLEN 7", "*2 :2 :6"),
            ("c COUNT 0 MAXLEN 0", "*3 :2 :6 :7"),
            ("c RANK -1 MAXLEN 1", ":7"),
            ("a RANK -1 MAXLEN 7", "$-1"),
        ] {
            client.check(&format!("LPOS p {options}"), answer);
        }
        client.check("LPOS none c", "$-1");
        client.check("LPOS none c COUNT 0", "*0");
        client.set_protocol(3);
        client.check("LPOS none c", "_");
    }

    #[test]
    fn invalid_options_are_rejected_before_the_key_is_read() {
        let mut client = TestClient::new();
        client.check("SET s v", "+OK");
        let range = "value is out of range, value must between -9223372036854775807 and 9223372036854775807";
        for (options, error) in [
            (
                "RANK 0",
                "RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                 or use negative to start from the end of the list",
            ),
            ("RANK abc", "value is not an integer or out of range"),
            ("RANK -9223372036854775808", range),
            ("COUNT -1", "COUNT can't be negative"),
            ("COUNT x", "COUNT can't be negative"),
            ("MAXLEN -1", "MAXLEN can't be negative"),
            ("MAXLEN x", "MAXLEN can't be negative"),
            ("COUNT", "syntax error"),
            ("RANK", "syntax error"),
            ("FOO 1", "syntax error"),
            ("COUNT -1 FOO", "COUNT can't be negative"),
        ] {
            client.check(&format!("LPOS s c {options}"), &format!("-ERR {error}"));
        }
        client.check("LPOS s c", WRONG_TYPE);
        client.check("LPOS s", "-ERR wrong number of arguments for 'lpos' command");
    }
}
