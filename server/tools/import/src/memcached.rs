//! Warms the target up from memcached servers.
//!
//! Memcached does not report all changes, so a value may be outdated by the time that clients switch. Each key therefore
//! gets a limited TTL. The limits are spread, so that the keys do not expire together.

use crate::endpoint::{SILENCE_MAX, with_port};
use crate::flags::{ImportCommand, ImportMode};
use crate::link::now_ms;
use crate::side::{Request, Side};
use crate::values::{self, Attributes, write_problem};
use crate::{Event, ImportError, KeyProblem, Operator, Progress, Report, pair};
use base64::Engine as _;
use percent_encoding::percent_decode;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const SCHEME: &str = "memcached://";

const TTL_MAX_DEFAULT: Duration = Duration::from_secs(3600);

/// The keys of one round trip, and the size at which no more are added.
const BATCH_KEYS: usize = 200;
const BATCH_BYTES: u64 = 4 << 20;

/// Memcached's limit for a value is at most this.
const VALUE_BYTES_MAX: u64 = 1 << 30;
const LINE_BYTES_MAX: u64 = 4096;

/// Keys that are no text are sent in base64, which must fit into memcached's 250 bytes.
const BINARY_KEY_BYTES_MAX: usize = 186;

pub fn is_url(source: &str) -> bool {
    source.starts_with(SCHEME)
}

/// The source is `memcached://HOST:PORT,HOST:PORT`.
pub fn warm_up(job: &ImportCommand, operator: &mut dyn Operator, report: &mut Report) -> Result<(), ImportError> {
    if job.mode != ImportMode::Copy {
        return Err(ImportError::OnlyWarmUp);
    }
    if job.merges {
        return Err(ImportError::MergeUnused);
    }
    let parse = |server: &str| with_port(server, 11211).filter(|_| !server.contains(['@', '/', '?']));
    let addresses: Option<Vec<String>> =
        job.source[SCHEME.len()..].trim_end_matches('/').split(',').map(parse).collect();
    let problem = "write it as memcached://HOST:PORT,HOST:PORT, without a login".to_owned();
    let addresses = addresses.ok_or(ImportError::Address { side: "source", problem })?;
    let servers = addresses.iter().map(|address| Server::open(address)).collect::<Result<_, _>>()?;
    let mut target = Side::open(&job.target, "target")?;
    pair::take_target(&mut target, job)?;
    report.has_written = true;
    let mut warm_up = WarmUp { job, operator, report, servers, target };
    addresses.iter().enumerate().try_for_each(|(index, address)| warm_up.copy_server(index, Server::open(address)?))?;
    warm_up.target.refresh()?;
    warm_up.report.evicted = warm_up.target.history.evicted;
    Ok(())
}

struct WarmUp<'a> {
    job: &'a ImportCommand,
    operator: &'a mut dyn Operator,
    report: &'a mut Report,
    servers: Vec<Server>,
    target: Side,
}

impl WarmUp<'_> {
    fn copy_server(&mut self, index: usize, mut lister: Server) -> Result<(), ImportError> {
        // The walk by the hash table also finds keys that move between the LRU lists meanwhile.
        lister.send(b"lru_crawler metadump hash\r\n")?;
        let (mut keys, mut bytes) = (Vec::new(), 0);
        loop {
            let line = lister.line()?;
            let is_end = line == b"END";
            let field = |name: &[u8]| line.split(|byte| *byte == b' ').find_map(|word| word.strip_prefix(name));
            match field(b"key=") {
                Some(key) => {
                    let key: Vec<u8> = percent_decode(key).collect();
                    if is_text(&key) || key.len() <= BINARY_KEY_BYTES_MAX {
                        keys.push(key);
                    } else {
                        self.note_failure(&key, KeyProblem::Unnameable);
                    }
                }
                None if is_end => {}
                None => return Err(lister.refused("lru_crawler metadump", &line)),
            }
            bytes += field(b"size=").and_then(number).unwrap_or(0).unsigned_abs().min(BATCH_BYTES);
            if is_end || keys.len() == BATCH_KEYS || bytes >= BATCH_BYTES {
                self.copy_keys(index, &std::mem::take(&mut keys))?;
                bytes = 0;
            }
            if is_end {
                return Ok(());
            }
        }
    }

    fn copy_keys(&mut self, index: usize, keys: &[Vec<u8>]) -> Result<(), ImportError> {
        let (started, before_ms) = (Instant::now(), now_ms());
        let mut items = self.servers[index].get(keys, true)?;
        for other in (0..self.servers.len()).filter(|other| *other != index) {
            for (item, twin) in items.iter_mut().zip(self.servers[other].get(keys, false)?) {
                // The first server with the key counts it.
                if twin.is_some() && item.take().is_some() && other > index {
                    self.report.ambiguous += 1;
                }
            }
        }
        let busy = started.elapsed();
        let found: Vec<(&Vec<u8>, Item)> =
            keys.iter().zip(items).filter_map(|(key, item)| Some((key, item?))).collect();
        let limit_ms = i64::try_from(self.job.ttl_max.unwrap_or(TTL_MAX_DEFAULT).as_millis()).unwrap_or(i64::MAX) / 2;
        let request = |(key, item): &(&Vec<u8>, Item)| {
            let spread_ms = limit_ms + (larder_base::digest::of(key) % (limit_ms as u64 + 1)) as i64;
            // Memcached counts in whole seconds, so up to one of them has passed.
            let ttl_ms = item.ttl_s.map_or(spread_ms, |seconds| (seconds - 1).saturating_mul(1000).min(spread_ms));
            let expiry = (before_ms + self.target.clock_of(key).0).saturating_add(ttl_ms).to_string();
            let request = Request::new(key, &[b"SET", key, &item.value, b"PXAT", expiry.as_bytes()]);
            let flags = if item.flags == 0 { Vec::new() } else { item.flags.to_string().into_bytes() };
            values::with_labels(request, key, &Attributes { flags, ..Attributes::default() })
        };
        let requests: Vec<Request> = found.iter().map(request).collect();
        self.target.check_no_writers()?;
        for ((key, item), replies) in found.iter().zip(self.target.run(0, &requests)?) {
            let Some(problem) = write_problem(&replies)? else {
                self.report.copied += 1;
                self.report.bytes += item.value.len() as u64;
                continue;
            };
            // Without its flags, clients would misread the value.
            if !replies[0].is_error() {
                self.target.run(0, &[Request::new(key, &[b"UNLINK", key])])?;
            }
            self.note_failure(key, problem);
        }
        if self.report.copied == 0 && self.report.not_copied.count() >= BATCH_KEYS as u64 {
            return self.report.verdict();
        }
        self.operator.notify(Event::Progress(Progress { copied: self.report.copied, ..Progress::default() }));
        pair::rest(busy, self.job);
        pair::check_interruptions(self.operator, 0)
    }

    fn note_failure(&mut self, key: &[u8], problem: KeyProblem) {
        self.operator.notify(Event::NotCopied { database: 0, key, problem: &problem });
        self.report.not_copied.add(0, key, problem);
    }
}

/// Whether the text protocol can send a key as it is.
fn is_text(key: &[u8]) -> bool {
    key.iter().all(|byte| *byte > b' ' && *byte != 0x7f)
}

struct Item {
    value: Vec<u8>,
    flags: i64,
    ttl_s: Option<i64>,
}

/// A connection with the text protocol.
struct Server {
    address: String,
    stream: BufReader<TcpStream>,
}

impl Server {
    fn open(address: &str) -> Result<Server, ImportError> {
        let connect = || {
            let stream = TcpStream::connect(address)?;
            stream.set_read_timeout(Some(SILENCE_MAX))?;
            stream.set_write_timeout(Some(SILENCE_MAX))?;
            stream.set_nodelay(true).map(|()| BufReader::new(stream))
        };
        Ok(Server { stream: connect().map_err(|error| failed(address, error))?, address: address.to_owned() })
    }

    /// Reads keys without counting that as a use.
    fn get(&mut self, keys: &[Vec<u8>], with_values: bool) -> Result<Vec<Option<Item>>, ImportError> {
        let mut requests = Vec::new();
        for key in keys {
            let encoded = (!is_text(key)).then(|| base64::prelude::BASE64_STANDARD.encode(key) + " b");
            let flags: &[u8] = if with_values { b" v f t u\r\n" } else { b" u\r\n" };
            requests.extend([&b"mg "[..], encoded.as_ref().map_or(&key[..], String::as_bytes), flags].concat());
        }
        self.send(&requests)?;
        keys.iter().map(|_| self.item()).collect()
    }

    fn item(&mut self) -> Result<Option<Item>, ImportError> {
        let line = self.line()?;
        let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let flag = |name: &[u8]| words.iter().skip(1).find_map(|word| number(word.strip_prefix(name)?));
        let mut value = Vec::new();
        match (words[0], flag(b"").map(i64::unsigned_abs)) {
            (b"EN", _) => return Ok(None),
            (b"HD" | b"OK", _) => {}
            (b"VA", Some(length @ ..=VALUE_BYTES_MAX)) => {
                let read = (&mut self.stream).take(length).read_to_end(&mut value);
                read.map_err(|error| failed(&self.address, error))?;
                self.line()?;
            }
            _ => return Err(self.refused("mg, which needs memcached 1.6", &line)),
        }
        // `X` marks a value as stale, and `Z` or `W` a placeholder for one that is being loaded.
        let is_fresh = !words.iter().any(|word| matches!(*word, b"X" | b"Z" | b"W"));
        Ok(is_fresh.then(|| Item { value, flags: flag(b"f").unwrap_or(0), ttl_s: flag(b"t").filter(|ttl| *ttl >= 0) }))
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), ImportError> {
        self.stream.get_mut().write_all(bytes).map_err(|error| failed(&self.address, error))
    }

    fn line(&mut self) -> Result<Vec<u8>, ImportError> {
        let mut line = Vec::new();
        let read = (&mut self.stream).take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        let read =
            read.and_then(|_| if line.ends_with(b"\n") { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) });
        read.map_err(|error| failed(&self.address, error))?;
        Ok(line.trim_ascii_end().to_vec())
    }

    fn refused(&self, request: &str, line: &[u8]) -> ImportError {
        ImportError::Refused {
            address: self.address.clone(),
            request: request.to_owned(),
            reply: crate::link::text(line),
        }
    }
}

fn failed(address: &str, error: io::Error) -> ImportError {
    ImportError::Connection { address: address.to_owned(), error: error.into() }
}

fn number(text: &[u8]) -> Option<i64> {
    larder_base::number::parse_i64(text)
}
