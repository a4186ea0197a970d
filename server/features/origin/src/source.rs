//! A source: the keys of one pattern, or the results of one named query, and how they are loaded.

use crate::cache_control::{Lifetime, ResponseNotes};
use crate::capture::Target;
use crate::origin::Origin;
use crate::pattern::{KeyPattern, Template};
use crate::stats::LoadCounts;
use larder_capture::{Exemption, UNRECORDED_TAG};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tracing::Span;
use tracing::field::Empty;

/// The longest key that is loaded, in bytes.
pub(crate) const KEY_MAX: usize = 2048;
/// The limits of the store for the tags of a key: their number, and the bytes of each.
pub const TAGS_MAX: usize = 64;
const TAG_LEN_MAX: usize = 512;

/// How rows become a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// [`Shape::String`] for one column, and [`Shape::Json`] for several.
    ByColumns,
    String,
    Json,
    Hash,
    /// A JSON array of all rows.
    Rows,
}

/// Identifies a source within the process. Each default value is a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SourceId(pub(crate) u64);

impl Default for SourceId {
    fn default() -> SourceId {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        SourceId(NEXT.fetch_add(1, Relaxed))
    }
}

/// The keys of one pattern, and how they are loaded.
#[cfg_attr(not(feature = "sql"), expect(dead_code, reason = "only the SQL drivers read some fields"))]
pub struct Source {
    pub origin: Arc<Origin>,
    /// The number of the database that has the keys.
    pub db: usize,
    /// The TTL of a value, unless the origin specifies one.
    pub ttl: Duration,
    /// The TTL of a negative entry.
    pub negative_ttl: Duration,
    /// The name for `CACHE.QUERY`. Its arguments are the parts of the key, with `%` and `:` escaped.
    pub query_name: Option<String>,
    pub(crate) pattern: KeyPattern,
    /// The path of a URL, or a query.
    pub(crate) request: Template,
    pub(crate) bulk: Option<Template>,
    pub(crate) warm_query: Option<String>,
    pub(crate) shape: Shape,
    pub(crate) tags: Vec<Template>,
    /// What the keys depend on, if the origin has `capture`.
    pub(crate) target: Option<Arc<Target>>,
    pub(crate) size_max: usize,
    pub(crate) notes: ResponseNotes,
    /// Its origin keeps its circuit breaker under this id.
    pub(crate) id: SourceId,
    pub(crate) own_counts: LoadCounts,
}

impl Source {
    /// The text with which all keys begin. It is the prefix of their rule.
    pub fn prefix(&self) -> &str {
        self.pattern.prefix()
    }

    /// The id under which the reader of the origin's log reports on these keys, if the origin has `capture`.
    pub fn capture_id(&self) -> Option<&str> {
        self.target.as_ref().map(|target| target.id.as_str())
    }

    /// Whether the node may be missing changes of these keys that it should learn of.
    pub fn is_in_doubt(&self) -> bool {
        self.origin.is_in_doubt() || self.is_unfollowed()
    }

    /// Whether a value that is loaded now may miss a change for good.
    pub fn may_miss_changes(&self) -> bool {
        self.origin.is_in_doubt() && !self.origin.counts.is_only_delayed.load(Relaxed) || self.is_unfollowed()
    }

    fn is_unfollowed(&self) -> bool {
        self.origin.capture().zip(self.capture_id()).is_some_and(|(capture, id)| !capture.report().follows(id))
    }

    /// Counts reads of its keys, whatever answers them.
    pub fn count_reads(&self, reads: u64) {
        for counts in self.counts() {
            counts.reads.fetch_add(reads, Relaxed);
        }
    }

    /// Counts one of those reads as failed. Many reads can get the error of one load.
    pub fn count_failed_read(&self) {
        self.count(|counts| &counts.failed_reads);
    }

    /// Counts a key that was answered without a load, since the origin cannot have it.
    pub fn count_invalid_key(&self) {
        self.count(|counts| &counts.invalid_keys);
    }

    /// Its own counts, and those of its origin.
    pub(crate) fn counts(&self) -> [&LoadCounts; 2] {
        [&self.own_counts, &self.origin.counts.of_loads]
    }

    /// Adds one to a counter of the source and of its origin.
    pub(crate) fn count(&self, counter: impl Fn(&LoadCounts) -> &AtomicU64) {
        for counts in self.counts() {
            counter(counts).fetch_add(1, Relaxed);
        }
    }

    /// The span of a request for some keys, from its wait for a connection to its last retry.
    pub(crate) fn load_span(&self, keys: usize) -> Span {
        tracing::info_span!(
            "origin load",
            otel.kind = "client",
            otel.status_description = Empty,
            "error.type" = Empty,
            larder.origin = self.origin.name,
            larder.prefix = self.prefix(),
            larder.keys = keys as i64,
            larder.retries = Empty,
        )
    }

    /// The whole key and its parts. `None` if the origin cannot have the key.
    pub(crate) fn parts(&self, key: &[u8]) -> Option<Vec<String>> {
        let mut parts = vec![key];
        if key.len() > KEY_MAX || !self.pattern.split(key, |part| parts.push(part)) {
            return None;
        }
        let checked = |(at, part)| {
            let text = str::from_utf8(part).ok().filter(|text| self.pattern.type_of(at).accepts(text))?;
            if self.query_name.is_some() && at > 0 {
                return Some(text.replace("%3A", ":").replace("%25", "%"));
            }
            // Some servers decode a path before they resolve its dots, so encoding does not make these harmless.
            let leaves_path = || text.is_empty() || text.split(['/', '\\']).any(|it| it == "." || it == "..");
            (!self.origin.is_http() || !leaves_path()).then(|| text.to_owned())
        };
        parts.into_iter().enumerate().map(checked).collect()
    }

    /// The tags of a key. `None` if the origin cannot have the key: a part is not of its type, or too long.
    pub fn tags_of(&self, key: &[u8]) -> Option<Vec<String>> {
        let parts = self.parts(key)?;
        let tags = self.tags.iter().map(|tag| tag.render(|text, part| text.push_str(&parts[part])));
        let of_capture = self.target.iter().flat_map(|target| target.tags_of(&parts[1..]));
        let tags: Vec<String> = tags.chain(self.origin.tag()).chain(of_capture).filter(|tag| !tag.is_empty()).collect();
        tags.iter().all(|tag| tag.len() <= TAG_LEN_MAX).then_some(tags)
    }

    /// The tags by which capture finds a value that the node has not loaded. The last one is that of all keys of the rule.
    ///
    /// The origin's tag is not among them, so the audit leaves the value alone: it may be in another format.
    pub fn tags_of_written(&self, key: &[u8]) -> Option<Vec<String>> {
        let target = self.target.as_ref()?;
        let of_parts = target.tags_of(&self.parts(key)?[1..]);
        Some([target.tag_with(UNRECORDED_TAG)].into_iter().chain(of_parts).collect())
    }

    /// Whether an exemption applies to a key with these tags.
    pub fn is_spared(&self, key: &[u8], tags: &[Box<[u8]>], exemption: &Exemption) -> bool {
        let Some((target, parts)) = self.target.as_ref().zip(self.parts(key)) else { return false };
        let start = target.tag_with("");
        let own: Vec<&str> = tags.iter().filter_map(|tag| str::from_utf8(tag).ok()?.strip_prefix(&start)).collect();
        exemption.spares(&parts[1..], &own)
    }

    /// The number of parts of a key, or of arguments of a named query.
    pub fn part_count(&self) -> usize {
        self.pattern.part_count()
    }

    /// The key with these parts. `None` if their number or a type is wrong.
    pub fn key_of(&self, parts: &[&[u8]]) -> Option<Vec<u8>> {
        if parts.len() != self.part_count() || parts.iter().any(|part| part.len() > KEY_MAX) {
            return None;
        }
        let parts: Vec<&str> = parts.iter().map(|part| str::from_utf8(part).ok()).collect::<Option<_>>()?;
        let key = render_key(&self.pattern, self.query_name.is_some(), &parts);
        self.tags_of(key.as_bytes()).map(|_| key.into_bytes())
    }

    /// The lifetime from the origin's last response for a key, if it is still known.
    pub fn lifetime_of(&self, key: &[u8]) -> Lifetime {
        self.notes.get(key).map(|note| note.lifetime).unwrap_or_default()
    }
}

/// Fills a pattern with as many parts as it has. Those of a named query are escaped.
pub(crate) fn render_key(pattern: &KeyPattern, is_named_query: bool, parts: &[impl AsRef<str>]) -> String {
    pattern.template.render(|key, part| {
        let text = parts[part - 1].as_ref();
        if is_named_query {
            key.push_str(&text.replace('%', "%25").replace(':', "%3A"));
        } else {
            key.push_str(text);
        }
    })
}
