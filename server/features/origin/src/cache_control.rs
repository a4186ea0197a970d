//! What HTTP responses say about caching (RFC 9111 and RFC 5861), and a bounded memory of that for each key.
//!
//! A node is a shared cache, but its requests for a key have the same headers whichever client reads the key. So a
//! stored response matches any `Vary` except `*`, and credentials, which are the node's own, do not prevent storing.

#[cfg(test)]
mod tests;

use hyper::HeaderMap;
use hyper::header::{self, HeaderName, HeaderValue};
use larder_base::hash::ProcessHasher;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::time::{Duration, SystemTime};

/// The longest time that a header can ask for: a year.
const TIME_MAX: Duration = Duration::from_secs(366 * 86_400);
/// Longer `ETag`s are ignored.
const ETAG_MAX: usize = 128;
/// The notes in each of the two generations of a source.
const NOTES_MAX: usize = 50_000;

/// How long a result may be used. If the origin specifies nothing, the rule applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lifetime {
    pub ttl: Option<Duration>,
    pub stale_while_revalidate: Option<Duration>,
    pub stale_if_error: Option<Duration>,
    /// How long the result had been stale when it arrived. This is already subtracted from the two fields above, and
    /// also counts against the stale times of the rule.
    pub stale_for: Duration,
    /// Only the clients that wait for the result get it.
    pub no_store: bool,
    /// The origin can confirm the value by its `ETag` or `Last-Modified` instead of sending it again, so it is worth
    /// keeping beyond its TTL.
    pub has_etag: bool,
}

impl Lifetime {
    /// The lifetime of a result behind a temporary redirect that states none. What the target allows says nothing about
    /// the redirect (section 3), so no time exceeds the rule's TTL.
    pub(crate) fn capped_at(self, rule_ttl: Duration) -> Lifetime {
        let cap = |time: Option<Duration>| time.map(|time| time.min(rule_ttl));
        Lifetime {
            ttl: cap(self.ttl),
            stale_while_revalidate: cap(self.stale_while_revalidate),
            stale_if_error: cap(self.stale_if_error),
            ..self
        }
    }

    /// The lifetime of a result that was reached through a redirect. It is not used for longer than the redirect allows.
    pub(crate) fn limited_by(self, redirect: &Lifetime, rule_ttl: Duration) -> Lifetime {
        let shorter = |own: Option<Duration>, limit: Option<Duration>| own.into_iter().chain(limit).min();
        Lifetime {
            ttl: redirect.ttl.map(|limit| limit.min(self.ttl.unwrap_or(rule_ttl))).or(self.ttl),
            stale_while_revalidate: shorter(self.stale_while_revalidate, redirect.stale_while_revalidate),
            stale_if_error: shorter(self.stale_if_error, redirect.stale_if_error),
            stale_for: self.stale_for.max(redirect.stale_for),
            no_store: self.no_store || redirect.no_store,
            has_etag: self.has_etag,
        }
    }
}

/// When a response has arrived.
#[derive(Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) time: SystemTime,
    /// The time since its request was sent.
    pub(crate) delay: Duration,
}

/// `Cache-Control`, as it applies to a shared cache. Times are in seconds.
#[derive(Clone, Copy, Default)]
struct Directives {
    max_age: Option<u32>,
    stale_while_revalidate: Option<u32>,
    stale_if_error: Option<u32>,
    no_store: bool,
    is_public: bool,
}

impl Directives {
    fn parse(members: &[String]) -> Directives {
        let arguments = |wanted: &'static str| {
            let directives = members.iter().map(|it| it.split_once('=').unwrap_or((it.as_str(), "")));
            let named = directives.filter(move |(name, _)| name.trim().eq_ignore_ascii_case(wanted));
            named.map(|(_, argument)| argument.trim().trim_matches('"'))
        };
        let has = |name: &'static str| arguments(name).next().is_some();
        // With an argument, `no-cache` and `private` cover only the headers that it names, and no header is stored.
        let covers_body = |name: &'static str| arguments(name).any(str::is_empty);
        // The first of several counts, and an invalid number means that the response is stale (section 4.2.1).
        let seconds = |name: &'static str| arguments(name).next().map(|text| parse_seconds(text).unwrap_or(0));
        let no_cache = covers_body("no-cache");
        // `s-maxage` implies `proxy-revalidate` (section 5.2.2.10).
        let never_stale = no_cache || ["must-revalidate", "proxy-revalidate", "s-maxage"].into_iter().any(has);
        let stale = |name: &'static str| if never_stale { Some(0) } else { seconds(name) };
        Directives {
            max_age: if no_cache { Some(0) } else { seconds("s-maxage").or(seconds("max-age")) },
            stale_while_revalidate: stale("stale-while-revalidate"),
            stale_if_error: stale("stale-if-error"),
            no_store: has("no-store") || covers_body("private"),
            is_public: has("public"),
        }
    }
}

#[derive(Clone, Copy, Default)]
enum Expires {
    #[default]
    Missing,
    /// Such as `0`. The response is stale at once (section 5.3).
    Invalid,
    At(SystemTime),
}

/// The headers about freshness, which stay in force if a 304 response does not repeat them.
#[derive(Clone, Copy, Default)]
pub(crate) struct Freshness {
    directives: Directives,
    expires: Expires,
}

impl Freshness {
    pub(crate) fn of(headers: &HeaderMap) -> Freshness {
        Freshness::default().updated_by(headers)
    }

    /// Replaces each header that a response has (section 3.2).
    pub(crate) fn updated_by(mut self, headers: &HeaderMap) -> Freshness {
        if headers.contains_key(header::CACHE_CONTROL) {
            self.directives = Directives::parse(&list_members(headers, header::CACHE_CONTROL));
        }
        if headers.contains_key(header::EXPIRES) {
            self.expires = date_in(headers, header::EXPIRES).map_or(Expires::Invalid, Expires::At);
        }
        self
    }

    /// What is left of the lifetime when the response with these headers arrives.
    pub(crate) fn lifetime(&self, headers: &HeaderMap, arrival: Arrival) -> Lifetime {
        let date = date_in(headers, header::DATE).unwrap_or(arrival.time);
        let age = age_of(headers, date, arrival);
        let left_of = |span: Duration| (Some(span.saturating_sub(age).min(TIME_MAX)), age.saturating_sub(span));
        let (ttl, stale_for) = match (self.directives.max_age, self.expires) {
            (Some(seconds), _) => left_of(duration(seconds)),
            (None, Expires::At(expires)) => match expires.duration_since(date) {
                Ok(span) => left_of(span),
                Err(past) => (Some(Duration::ZERO), age + past.duration()),
            },
            (None, Expires::Invalid) => left_of(Duration::ZERO),
            // The rule's TTL counts from the load, so that it does not depend on the origin's clock.
            (None, Expires::Missing) => (None, Duration::ZERO),
        };
        let stale = |seconds: Option<u32>| seconds.map(|it| duration(it).saturating_sub(stale_for).min(TIME_MAX));
        let vary = list_members(headers, header::VARY);
        let varies_by = |name: &str| vary.iter().any(|member| member.eq_ignore_ascii_case(name));
        // `Set-Cookie` alone does not prevent caching (section 7.3), and load balancers add it to every response. If
        // the body also depends on cookies, it belongs to a new session, so it needs the origin's permission.
        let is_of_session = headers.contains_key(header::SET_COOKIE) && varies_by("cookie");
        let is_permitted = ttl.is_some() || self.directives.is_public;
        Lifetime {
            ttl,
            stale_while_revalidate: stale(self.directives.stale_while_revalidate),
            stale_if_error: stale(self.directives.stale_if_error),
            stale_for,
            no_store: self.directives.no_store || varies_by("*") || (is_of_session && !is_permitted),
            has_etag: false,
        }
    }
}

/// The age of a response (section 4.2.3). An invalid `Age` is ignored, and of a list the first member counts (5.1).
fn age_of(headers: &HeaderMap, date: SystemTime, arrival: Arrival) -> Duration {
    let stated = list_members(headers, header::AGE).first().and_then(|text| parse_seconds(text)).unwrap_or(0);
    // `Date` has whole seconds.
    let apparent = Duration::from_secs(arrival.time.duration_since(date).unwrap_or_default().as_secs());
    apparent.max(duration(stated) + arrival.delay)
}

/// How long the origin wants no further request (RFC 9110, section 10.2.3).
pub(crate) fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let wait = match parse_seconds(headers.get(header::RETRY_AFTER)?.to_str().ok()?) {
        Some(seconds) => duration(seconds),
        None => {
            let date = date_in(headers, header::DATE).unwrap_or(now);
            date_in(headers, header::RETRY_AFTER)?.duration_since(date).unwrap_or_default()
        }
    };
    Some(wait.min(TIME_MAX))
}

/// The members of a list in all lines of a header. Commas in quoted strings do not separate (RFC 9110, section 5.6).
pub(crate) fn list_members(headers: &HeaderMap, name: HeaderName) -> Vec<String> {
    let mut members = Vec::new();
    for line in headers.get_all(name) {
        let line = String::from_utf8_lossy(line.as_bytes());
        // A quote that is never closed must not hide a `no-store` behind it.
        let parts = split_outside_quotes(&line).unwrap_or_else(|| line.split(',').collect());
        members.extend(parts.into_iter().map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned));
    }
    members
}

/// The texts between commas. `None` if a quoted string has no end.
fn split_outside_quotes(line: &str) -> Option<Vec<&str>> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    let mut bytes = line.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b',' if !is_quoted => {
                parts.push(&line[start..at]);
                start = at + 1;
            }
            b'"' => is_quoted = !is_quoted,
            b'\\' if is_quoted => _ = bytes.next(),
            _ => {}
        }
    }
    parts.push(&line[start..]);
    (!is_quoted).then_some(parts)
}

/// Only digits are valid. A number that is too large counts as the largest (section 1.2.2).
fn parse_seconds(text: &str) -> Option<u32> {
    (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())).then(|| text.parse().unwrap_or(u32::MAX))
}

fn duration(seconds: u32) -> Duration {
    Duration::from_secs(seconds.into())
}

fn date_in(headers: &HeaderMap, name: HeaderName) -> Option<SystemTime> {
    httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok()
}

/// What the origin can confirm a value by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Validator {
    ETag(Box<[u8]>),
    LastModified(SystemTime),
}

impl Validator {
    pub(crate) fn of(headers: &HeaderMap, now: SystemTime) -> Option<Validator> {
        // The bytes are copied, since the header shares the whole read buffer of its connection.
        if let Some(etag) = headers.get(header::ETAG).filter(|etag| (1..=ETAG_MAX).contains(&etag.len())) {
            return Some(Validator::ETag(etag.as_bytes().into()));
        }
        // A second change within the same second would go unnoticed (RFC 9110, section 8.8.2.2).
        let modified = date_in(headers, header::LAST_MODIFIED)?;
        let unchanged_for = date_in(headers, header::DATE).unwrap_or(now).duration_since(modified).ok()?;
        (unchanged_for.as_secs() > 0).then_some(Validator::LastModified(modified))
    }

    /// The header that makes a request conditional.
    pub(crate) fn condition(&self) -> Option<(HeaderName, HeaderValue)> {
        Some(match self {
            Validator::ETag(etag) => (header::IF_NONE_MATCH, HeaderValue::from_bytes(etag).ok()?),
            Validator::LastModified(time) => {
                (header::IF_MODIFIED_SINCE, HeaderValue::from_str(&httpdate::fmt_http_date(*time)).ok()?)
            }
        })
    }

    /// Whether a 304 response is about the version that was asked for (section 4.3.4).
    pub(crate) fn is_confirmed_by(&self, headers: &HeaderMap) -> bool {
        fn opaque_tag(etag: &[u8]) -> &[u8] {
            etag.strip_prefix(b"W/").unwrap_or(etag)
        }
        match self {
            Validator::ETag(own) => {
                headers.get(header::ETAG).is_none_or(|etag| opaque_tag(etag.as_bytes()) == opaque_tag(own))
            }
            Validator::LastModified(own) => date_in(headers, header::LAST_MODIFIED).is_none_or(|time| time == *own),
        }
    }
}

/// What is needed to revalidate a response.
#[derive(Clone)]
pub(crate) struct Revalidation {
    pub(crate) validator: Validator,
    /// The hash of the path and the body that the validator stands for. A redirect may lead elsewhere by now, and a
    /// client may have replaced the value.
    pub(crate) hash: u64,
    pub(crate) freshness: Freshness,
}

/// The metadata of the last response for a key.
#[derive(Clone)]
pub(crate) struct ResponseNote {
    pub(crate) lifetime: Lifetime,
    pub(crate) revalidation: Option<Box<Revalidation>>,
}

/// Notes by the hash of their key. When the newer generation is full, the older one is dropped.
#[derive(Default)]
pub(crate) struct ResponseNotes {
    hasher: RandomState,
    generations: Mutex<[HashMap<u64, ResponseNote, ProcessHasher>; 2]>,
}

impl ResponseNotes {
    pub(crate) fn hash(&self, value: impl Hash) -> u64 {
        self.hasher.hash_one(value)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<ResponseNote> {
        let hash = self.hash(key);
        self.generations.lock().iter().find_map(|notes| notes.get(&hash).cloned())
    }

    /// Replaces the note of a key. One that has nothing beyond a TTL is not needed.
    pub(crate) fn set(&self, key: &[u8], note: ResponseNote) {
        let (hash, mut generations) = (self.hash(key), self.generations.lock());
        generations.iter_mut().for_each(|notes| drop(notes.remove(&hash)));
        if !note.lifetime.no_store && (Lifetime { ttl: None, ..note.lifetime }) != Lifetime::default() {
            generations[0].insert(hash, note);
        }
        if generations[0].len() >= NOTES_MAX {
            generations.swap(0, 1);
            let oldest = std::mem::take(&mut generations[0]);
            // Workers must not wait while it is freed.
            drop(generations);
            drop(oldest);
        }
    }
}
