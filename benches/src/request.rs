//! Encodes requests. Each command has a template that is copied and patched, so no request allocates memory.

use crate::keys::Keys;
use crate::random::{self, Random};
use crate::reply::Protocol;
use crate::workload::{MEMBER_LENGTH, Operation, Score, WorkloadSpec};

/// An endless sequence of requests for one workload.
pub struct Requests {
    main: Template,
    /// The SET of a mixed workload. It is used if 64 random bits are below the threshold.
    other: Option<(Template, u64)>,
    keys: Keys,
    key_count: u64,
    random: Random,
    values: Vec<u8>,
    value_length: usize,
}

/// An encoded request with key number zero, and the positions to patch.
#[derive(Default)]
struct Template {
    bytes: Vec<u8>,
    /// The ends of the keys' numbers.
    key_ends: Vec<usize>,
    /// The key of a collection.
    collection: Option<Collection>,
    value_starts: Vec<usize>,
    /// The end of the score.
    score_end: Option<usize>,
}

/// The ends of a collection's key and member. One random number determines both. Some commands have no member.
#[derive(Clone, Copy)]
struct Collection {
    key_end: usize,
    member_end: Option<usize>,
}

/// Scores have nine random digits.
const SCORES: u64 = 1_000_000_000;

/// Values are parts of a random text, at this many different offsets. The text is far longer than a compression
/// dictionary, so a server cannot learn it.
const VALUE_OFFSETS: usize = 1 << 20;

impl Requests {
    /// Creates the requests for a workload that has passed [`WorkloadSpec::check`]. The same `seed` gives the same
    /// requests.
    pub fn new(workload: &WorkloadSpec, seed: u64) -> Self {
        let mut random = Random::new(seed);
        let keys = Keys::new(workload.draws(), workload.distribution, random.next());
        let values = printable(VALUE_OFFSETS + workload.value_length, &mut random);
        let (main, other) = match workload.operation {
            Operation::Mix { set_share } => {
                let threshold = (set_share * u64::MAX as f64) as u64;
                (template(workload, Operation::Get), Some((template(workload, Operation::Set), threshold)))
            }
            operation => (template(workload, operation), None),
        };
        Self { main, other, keys, key_count: workload.key_count, random, values, value_length: workload.value_length }
    }

    /// Appends the next request.
    pub fn append(&mut self, out: &mut Vec<u8>) {
        let template = match &self.other {
            Some((other, threshold)) if self.random.next() < *threshold => other,
            _ => &self.main,
        };
        let start = out.len();
        out.extend_from_slice(&template.bytes);
        let request = &mut out[start..];
        for &end in &template.key_ends {
            write_digits(&mut request[..end], self.keys.next());
        }
        if let Some(Collection { key_end, member_end }) = template.collection {
            let drawn = self.keys.next();
            write_digits(&mut request[..key_end], drawn % self.key_count);
            if let Some(end) = member_end {
                write_digits(&mut request[..end], drawn / self.key_count);
            }
        }
        if let Some(end) = template.score_end {
            write_digits(&mut request[..end], random::below(&mut self.random, SCORES));
        }
        for &at in &template.value_starts {
            let from = random::below(&mut self.random, VALUE_OFFSETS as u64) as usize;
            request[at..at + self.value_length].copy_from_slice(&self.values[from..from + self.value_length]);
        }
    }
}

/// Random letters and digits. They are readable, and servers do not store them as integers.
fn printable(length: usize, random: &mut Random) -> Vec<u8> {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..length).map(|_| ALPHABET[random::below(random, 64) as usize]).collect()
}

/// Writes a number that ends at the end of the slice. The template already has the leading zeros.
fn write_digits(key: &mut [u8], mut number: u64) {
    let mut at = key.len();
    while number > 0 {
        at -= 1;
        key[at] = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

fn template(workload: &WorkloadSpec, operation: Operation) -> Template {
    let mut template = Template::default();
    match workload.protocol {
        Protocol::Resp => resp(&mut template, workload, operation),
        Protocol::Memcache => memcache(&mut template, workload, operation),
    }
    template
}

fn resp(template: &mut Template, workload: &WorkloadSpec, operation: Operation) {
    let ttl = workload.ttl.map(|seconds| seconds.to_string());
    match operation {
        Operation::Get => template.head(2, "GET").bulk_key(workload),
        Operation::Info => template.head(1, "INFO"),
        Operation::Incr => template.head(2, "INCR").bulk_key(workload),
        Operation::Mget { keys } => (0..keys).fold(template.head(1 + keys, "MGET"), |t, _| t.bulk_key(workload)),
        Operation::Mset { keys } => {
            (0..keys).fold(template.head(1 + 2 * keys, "MSET"), |t, _| t.bulk_key(workload).bulk_value(workload))
        }
        Operation::Lpush => template.head(3, "LPUSH").bulk_collection(workload).bulk_value(workload),
        Operation::Lrange { elements } => template.head(4, "LRANGE").bulk_collection(workload).bulk_first(elements),
        Operation::Sadd => template.head(3, "SADD").bulk_collection(workload).bulk_member(),
        Operation::Hset => template.head(4, "HSET").bulk_collection(workload).bulk_member().bulk_value(workload),
        Operation::Zadd { score } => template.head(4, "ZADD").bulk_collection(workload).bulk_score(score).bulk_member(),
        Operation::Zrange { elements } => template.head(4, "ZRANGE").bulk_collection(workload).bulk_first(elements),
        Operation::Xadd { trimmed } => {
            let named = template.head(if trimmed { 8 } else { 5 }, "XADD").bulk_collection(workload);
            let bounded = if trimmed { named.bulk("MAXLEN").bulk("~").bulk("100") } else { named };
            bounded.bulk("*").bulk("field").bulk_value(workload)
        }
        Operation::Exec { commands } => (0..commands)
            .fold(template.head(1, "MULTI"), |t, number| match number % 2 {
                0 => t.head(3, "SET").bulk_key(workload).bulk_value(workload),
                _ => t.head(2, "GET").bulk_key(workload),
            })
            .head(1, "EXEC"),
        Operation::Set | Operation::Mix { .. } => {
            let words = if ttl.is_some() { 5 } else { 3 };
            let set = template.head(words, "SET").bulk_key(workload).bulk_value(workload);
            match &ttl {
                Some(seconds) => set.bulk("EX").bulk(seconds),
                None => set,
            }
        }
    };
}

fn memcache(template: &mut Template, workload: &WorkloadSpec, operation: Operation) {
    match operation {
        Operation::Get => template.text("get ").key(workload),
        Operation::Incr => template.text("incr ").key(workload).text(" 1"),
        Operation::Mget { keys } => (0..keys).fold(template.text("get"), |t, _| t.text(" ").key(workload)),
        _ => {
            let numbers = format!(" 0 {} {}\r\n", workload.ttl.unwrap_or(0), workload.value_length);
            template.text("set ").key(workload).text(&numbers).value(workload)
        }
    }
    .text("\r\n");
}

impl Template {
    fn text(&mut self, text: &str) -> &mut Self {
        self.bytes.extend_from_slice(text.as_bytes());
        self
    }

    fn head(&mut self, words: usize, name: &str) -> &mut Self {
        self.text(&format!("*{words}\r\n")).bulk(name)
    }

    fn bulk(&mut self, text: &str) -> &mut Self {
        self.text(&format!("${}\r\n{text}\r\n", text.len()))
    }

    fn key(&mut self, workload: &WorkloadSpec) -> &mut Self {
        let end = self.bytes.len() + workload.key_length;
        self.bytes.extend(workload.key_start());
        self.bytes.resize(end, b'0');
        self.key_ends.push(self.bytes.len());
        self
    }

    fn value(&mut self, workload: &WorkloadSpec) -> &mut Self {
        self.value_starts.push(self.bytes.len());
        self.bytes.resize(self.bytes.len() + workload.value_length, b'x');
        self
    }

    fn bulk_key(&mut self, workload: &WorkloadSpec) -> &mut Self {
        self.text(&format!("${}\r\n", workload.key_length)).key(workload).text("\r\n")
    }

    fn bulk_collection(&mut self, workload: &WorkloadSpec) -> &mut Self {
        self.bulk_key(workload);
        // A collection's key and member come from the same random number, so it is not in the list of other
        // keys.
        self.collection = self.key_ends.pop().map(|key_end| Collection { key_end, member_end: None });
        self
    }

    fn bulk_member(&mut self) -> &mut Self {
        self.bulk(&format!("m{:0width$}", 0, width = MEMBER_LENGTH - 1));
        let end = self.bytes.len() - "\r\n".len();
        self.collection = self.collection.map(|collection| Collection { member_end: Some(end), ..collection });
        self
    }

    fn bulk_score(&mut self, score: Score) -> &mut Self {
        self.bulk(match score {
            Score::Whole => "1000000000",
            Score::Fraction => "0.000000000",
        });
        self.score_end = Some(self.bytes.len() - "\r\n".len());
        self
    }

    /// The first and the last index of a range with this many elements.
    fn bulk_first(&mut self, elements: usize) -> &mut Self {
        self.bulk("0").bulk(&(elements - 1).to_string())
    }

    fn bulk_value(&mut self, workload: &WorkloadSpec) -> &mut Self {
        self.text(&format!("${}\r\n", workload.value_length)).value(workload).text("\r\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::KeyDistribution;

    fn first(operation: Operation, change: impl FnOnce(&mut WorkloadSpec)) -> String {
        let mut workload =
            WorkloadSpec { key_length: 5, value_length: 3, key_count: 1000, ..WorkloadSpec::standard(operation) };
        workload.distribution = KeyDistribution::Sequential;
        change(&mut workload);
        let mut requests = Requests::new(&workload, 1);
        let mut out = Vec::new();
        // The twelfth request, whose key numbers have two digits.
        for _ in 0..12 {
            out.clear();
            requests.append(&mut out);
        }
        let mut text = String::from_utf8(out).unwrap();
        // Random values are replaced by VVV.
        let offsets: Vec<usize> =
            template(&workload, operation).value_starts.into_iter().filter(|_| workload.value_length == 3).collect();
        for at in offsets {
            text.replace_range(at..at + 3, "VVV");
        }
        text
    }

    #[test]
    fn resp_requests_are_well_formed() {
        assert_eq!(first(Operation::Get, |_| ()), "*2\r\n$3\r\nGET\r\n$5\r\nk0011\r\n");
        assert_eq!(first(Operation::Get, |w| w.has_hash_tag = true), "*2\r\n$3\r\nGET\r\n$5\r\n{k}11\r\n");
        assert_eq!(first(Operation::Info, |_| ()), "*1\r\n$4\r\nINFO\r\n");
        assert_eq!(first(Operation::Incr, |_| ()), "*2\r\n$4\r\nINCR\r\n$5\r\nc0011\r\n");
        assert_eq!(first(Operation::Set, |_| ()), "*3\r\n$3\r\nSET\r\n$5\r\nk0011\r\n$3\r\nVVV\r\n");
        assert_eq!(
            first(Operation::Set, |w| w.ttl = Some(60)),
            "*5\r\n$3\r\nSET\r\n$5\r\nk0011\r\n$3\r\nVVV\r\n$2\r\nEX\r\n$2\r\n60\r\n"
        );
        assert_eq!(first(Operation::Mget { keys: 2 }, |_| ()), "*3\r\n$4\r\nMGET\r\n$5\r\nk0022\r\n$5\r\nk0023\r\n");
        assert_eq!(
            first(Operation::Mset { keys: 2 }, |_| ()),
            "*5\r\n$4\r\nMSET\r\n$5\r\nk0022\r\n$3\r\nVVV\r\n$5\r\nk0023\r\n$3\r\nVVV\r\n"
        );
    }

    #[test]
    fn one_random_number_selects_collection_and_member() {
        let collections = |workload: &mut WorkloadSpec| workload.key_count = 4;
        assert_eq!(first(Operation::Sadd, collections), "*3\r\n$4\r\nSADD\r\n$5\r\ns0003\r\n$10\r\nm000000002\r\n");
        assert_eq!(
            first(Operation::Hset, collections),
            "*4\r\n$4\r\nHSET\r\n$5\r\nh0003\r\n$10\r\nm000000002\r\n$3\r\nVVV\r\n"
        );
        assert_eq!(first(Operation::Lpush, collections), "*3\r\n$5\r\nLPUSH\r\n$5\r\nl0003\r\n$3\r\nVVV\r\n");
        assert_eq!(
            first(Operation::Lrange { elements: 100 }, collections),
            "*4\r\n$6\r\nLRANGE\r\n$5\r\nl0003\r\n$1\r\n0\r\n$2\r\n99\r\n"
        );
        let scored = first(Operation::Zadd { score: Score::Fraction }, collections);
        assert!(scored.starts_with("*4\r\n$4\r\nZADD\r\n$5\r\nz0003\r\n$11\r\n0."), "{scored}");
        assert!(scored.ends_with("\r\n$10\r\nm000000002\r\n") && !scored.contains("0.000000000"), "{scored}");
    }

    #[test]
    fn a_transaction_is_one_request() {
        assert_eq!(
            first(Operation::Exec { commands: 2 }, |_| ()),
            "*1\r\n$5\r\nMULTI\r\n*3\r\n$3\r\nSET\r\n$5\r\nk0022\r\n$3\r\nVVV\r\n*2\r\n$3\r\nGET\r\n$5\r\nk0023\r\n*1\r\n$4\r\nEXEC\r\n"
        );
    }

    #[test]
    fn memcached_requests_are_well_formed() {
        let memcache = |workload: &mut WorkloadSpec| workload.protocol = Protocol::Memcache;
        assert_eq!(first(Operation::Get, memcache), "get k0011\r\n");
        assert_eq!(first(Operation::Incr, memcache), "incr c0011 1\r\n");
        assert_eq!(first(Operation::Set, memcache), "set k0011 0 0 3\r\nVVV\r\n");
        assert_eq!(first(Operation::Mget { keys: 2 }, memcache), "get k0022 k0023\r\n");
    }

    #[test]
    fn a_mix_has_the_requested_share_of_sets() {
        let mut requests = Requests::new(&WorkloadSpec::standard(Operation::Mix { set_share: 0.1 }), 9);
        let mut out = Vec::new();
        let mut sets = 0;
        for _ in 0..20_000 {
            out.clear();
            requests.append(&mut out);
            sets += u32::from(out.starts_with(b"*3\r\n$3\r\nSET"));
        }
        assert!((1_850..2_150).contains(&sets), "{sets} of 20000");
    }

    #[test]
    fn shares_of_zero_and_one_send_only_one_command() {
        for (set_share, start) in [(0.0, "*2"), (1.0, "*3")] {
            let mut requests = Requests::new(&WorkloadSpec::standard(Operation::Mix { set_share }), 9);
            for _ in 0..1000 {
                let mut out = Vec::new();
                requests.append(&mut out);
                assert!(out.starts_with(start.as_bytes()));
            }
        }
    }
}
