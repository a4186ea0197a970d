//! What is known about the keys of frameworks. The advisor, the warnings of rules and the table in
//! `docs/guides/frameworks.md` all follow from [`FRAMEWORKS`]. Other applications are judged by their behaviour alone.
//!
//! An application may put any prefix before a framework's keys. That part of a key is its *root*, and the rest of a row is
//! relative to it.

use super::key_uses::KeyUse;

/// How a key of a framework is recognised, and where its root ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySign {
    /// The root is followed by this text, and ends with no letter or digit.
    After(&'static str),
    /// The root ends with this text.
    Through(&'static str),
    /// The root has the first text, and ends with the second.
    ThroughBoth(&'static str, &'static str),
    /// The key begins with this text, and the root is empty.
    Start(&'static str),
    /// The root is `:VERSION:`.
    Version,
    /// The root ends with `:VERSION:`, and the rest is a SHA-1 hash.
    VersionAndHash,
}

/// Which keys share a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleScope {
    /// All that continue with this text, since they are loaded together.
    Together(&'static str),
    /// Those with the same name before their id.
    EachName,
    /// The same. Keys without a name get no rule, since sessions look like them.
    EachNameButNotRoot,
    /// None is cached data.
    NoRule,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Framework {
    pub name: &'static str,
    pub signs: &'static [KeySign],
    pub scope: RuleScope,
    /// The beginnings of keys that hold no cached data.
    pub uncached: &'static [(&'static str, KeyUse)],
    /// The beginnings of keys that it often misses and never writes. Under a lease, their readers would wait in vain.
    pub unwritten: &'static [&'static str],
    /// The keys with those beginnings that it does load.
    pub loaded: &'static [&'static str],
    /// Names and values of the fields that its rule needs beside `lease on`.
    pub fields: &'static [&'static str],
    /// The fields that make it serve stale values.
    pub stale_fields: &'static str,
    /// The `absent-marker` that it can read, if it leaves missing rows to the application.
    pub marker: Option<&'static str>,
    /// Whether it stores loaded values with `NX`, also those that it has not read before.
    pub fills_with_nx: bool,
    /// What no rule can do for it.
    pub limit: Option<&'static str>,
}

const FRAMEWORK: Framework = Framework {
    name: "",
    signs: &[],
    scope: RuleScope::EachName,
    uncached: &[],
    unwritten: &[],
    loaded: &[],
    fields: &[],
    stale_fields: "",
    marker: None,
    fills_with_nx: false,
    limit: None,
};

const DJANGO_PAGES: &str = "views.decorators.cache.";
const DJANGO_SESSIONS: &str = "django.contrib.sessions.";

/// The first row that recognises a key applies.
pub const FRAMEWORKS: &[Framework] = &[
    Framework {
        name: "Django's page cache",
        signs: &[KeySign::After(DJANGO_PAGES)],
        scope: RuleScope::Together(DJANGO_PAGES),
        ..FRAMEWORK
    },
    Framework { name: "Django's fragments", signs: &[KeySign::After("template.cache.")], ..FRAMEWORK },
    Framework {
        name: "django-cachalot",
        signs: &[KeySign::VersionAndHash],
        uncached: &[(DJANGO_SESSIONS, KeyUse::Session)],
        fields: &["lease-mget", "on"],
        limit: Some("It invalidates by timestamps, so the loads after an edit look like hits. No rule spares those."),
        ..FRAMEWORK
    },
    Framework {
        name: "Django",
        signs: &[KeySign::Version, KeySign::After(DJANGO_SESSIONS)],
        uncached: &[(DJANGO_SESSIONS, KeyUse::Session)],
        stale_fields: "stale-while-revalidate 5m",
        marker: Some("django"),
        ..FRAMEWORK
    },
    Framework {
        name: "WordPress",
        signs: &[
            KeySign::After("options:alloptions"),
            KeySign::After("default:is_blog_installed"),
            KeySign::After("posts:last_changed"),
            KeySign::After("category_relationships:"),
            KeySign::After("site-transient:"),
        ],
        scope: RuleScope::Together(""),
        uncached: &[("transient:doing_cron", KeyUse::Lock), ("wc_session_id:", KeyUse::Session)],
        unwritten: &["options:", "site-options:"],
        loaded: &["options:alloptions"],
        fields: &["lease-mget", "on"],
        fills_with_nx: true,
        limit: Some(
            "Some queries of each page never ask the cache. After a flush, each request also looks up missing options. \
             No rule spares those.",
        ),
        ..FRAMEWORK
    },
    Framework {
        name: "Flask-Caching",
        signs: &[KeySign::Through("flask_cache_")],
        scope: RuleScope::Together(""),
        fields: &["lease-mget", "on"],
        stale_fields: "stale-while-revalidate 5m",
        ..FRAMEWORK
    },
    Framework {
        name: "Keyv",
        signs: &[KeySign::ThroughBoth("sets:namespace:", ":"), KeySign::Through("keyv:")],
        stale_fields: "soft-ttl 1m",
        ..FRAMEWORK
    },
    Framework {
        name: "Laravel",
        signs: &[
            KeySign::ThroughBoth("_database_", "_cache_:"),
            KeySign::ThroughBoth("_database_", "_cache:"),
            KeySign::ThroughBoth("_database_", "_cache_"),
            KeySign::ThroughBoth("-database-", "-cache-"),
            KeySign::Through("laravel_cache:"),
        ],
        scope: RuleScope::EachNameButNotRoot,
        uncached: &[
            ("framework/schedule-", KeyUse::Lock),
            ("laravel_unique_job:", KeyUse::Lock),
            ("laravel-queue-overlap:", KeyUse::Lock),
        ],
        stale_fields: "stale-while-revalidate 5m",
        marker: Some("laravel"),
        ..FRAMEWORK
    },
    Framework {
        name: "Rails",
        signs: &[KeySign::Start("views/"), KeySign::After("_session_id:"), KeySign::After("rack::attack:")],
        uncached: &[("_session_id:", KeyUse::Session), ("rack::attack:", KeyUse::Counter)],
        stale_fields: "soft-ttl 1m",
        marker: Some("rails"),
        ..FRAMEWORK
    },
    Framework {
        name: "Spring Session",
        signs: &[KeySign::After("spring:session:")],
        scope: RuleScope::NoRule,
        uncached: &[("spring:session:", KeyUse::Session)],
        ..FRAMEWORK
    },
    Framework {
        name: "Spring",
        signs: &[KeySign::Through("::")],
        stale_fields: "stale-while-revalidate 5m",
        marker: Some("spring"),
        limit: Some(
            "On Lettuce, its threads share a connection, which cannot wait for a lease. The adapter \
             larder-spring-cache spares those loads.",
        ),
        ..FRAMEWORK
    },
    Framework {
        name: "session stores",
        signs: &[
            KeySign::Start("sess:"),
            KeySign::Start("session:"),
            KeySign::Start("rack:session:"),
            KeySign::Start("PHPREDIS_SESSION:"),
        ],
        scope: RuleScope::NoRule,
        uncached: &[
            ("sess:", KeyUse::Session),
            ("session:", KeyUse::Session),
            ("rack:session:", KeyUse::Session),
            ("PHPREDIS_SESSION:", KeyUse::Session),
        ],
        ..FRAMEWORK
    },
    Framework {
        name: "job queues",
        signs: &[KeySign::Start("bull:"), KeySign::Start("celery-task-meta-"), KeySign::Start("rq:")],
        scope: RuleScope::NoRule,
        ..FRAMEWORK
    },
];

/// The end of the first occurrence of a text.
fn end_of(text: &str, key: &[u8]) -> Option<usize> {
    key.windows(text.len()).position(|part| part == text.as_bytes()).map(|at| at + text.len())
}

/// The length of `:VERSION:` at the start of a text.
fn version_len(text: &[u8]) -> Option<usize> {
    let rest = text.strip_prefix(b":")?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    (digits > 0 && rest.get(digits) == Some(&b':')).then_some(digits + 2)
}

impl KeySign {
    /// The length of the root, if the key has this sign.
    fn root_len(self, key: &[u8]) -> Option<usize> {
        const SHA1_LEN: usize = 40;
        match self {
            KeySign::After(text) => {
                let root = &key[..end_of(text, key)? - text.len()];
                (!root.last().is_some_and(u8::is_ascii_alphanumeric)).then_some(root.len())
            }
            KeySign::Through(text) => end_of(text, key),
            KeySign::ThroughBoth(first, second) => {
                let start = end_of(first, key)?;
                Some(start + end_of(second, &key[start..])?)
            }
            KeySign::Start(text) => key.starts_with(text.as_bytes()).then_some(0),
            KeySign::Version => version_len(key),
            KeySign::VersionAndHash => {
                let colon = end_of(":", key)? - 1;
                let len = colon + version_len(&key[colon..])?;
                (key.len() == len + SHA1_LEN && key[len..].iter().all(u8::is_ascii_hexdigit)).then_some(len)
            }
        }
    }
}

/// The framework of a key, and the key's root.
pub fn recognise(key: &[u8]) -> Option<(&'static Framework, &[u8])> {
    FRAMEWORKS.iter().find_map(|framework| {
        let len = framework.signs.iter().find_map(|sign| sign.root_len(key))?;
        Some((framework, &key[..len]))
    })
}

impl Framework {
    /// What a key with this rest after its root is, if it is known not to be cached data.
    pub fn use_of(&self, rest: &[u8]) -> Option<KeyUse> {
        self.uncached.iter().find(|(start, _)| rest.starts_with(start.as_bytes())).map(|(_, key_use)| *key_use)
    }
}

/// Whether a key holds the session of a known framework.
pub fn is_session(key: &[u8]) -> bool {
    // Every write under a rule asks, so most keys are ruled out first.
    key.windows(4).any(|part| part.eq_ignore_ascii_case(b"sess"))
        && recognise(key).is_some_and(|(framework, root)| framework.use_of(&key[root.len()..]) == Some(KeyUse::Session))
}

/// Whether a prefix is named as those of sessions often are. That only keeps the rule of other keys off it.
pub fn may_hold_sessions(prefix: &[u8]) -> bool {
    let is_session = |word: &[u8]| {
        ["sess", "session", "sessions", "sid"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    prefix.split(|byte| !byte.is_ascii_alphabetic()).any(is_session)
}

/// Whether a framework writes such a key at the end of another key's load, without having read it. Django reads a page only
/// after it has found the list of the page's headers.
pub fn is_written_unread(key: &[u8]) -> bool {
    end_of(DJANGO_PAGES, key).is_some_and(|end| key[end..].starts_with(b"cache_page."))
}

#[cfg(test)]
mod tests;
