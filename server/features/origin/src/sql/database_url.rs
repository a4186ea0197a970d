//! The parts of a database's URL, and the environment variables that complete them.

use percent_encoding::percent_decode_str;
use url_parser::Url;

/// What precedes the options in the URL of a server, decoded.
pub(super) struct ServerUrl {
    pub(super) host: Option<String>,
    pub(super) port: Option<u16>,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    pub(super) database: Option<String>,
}

impl ServerUrl {
    pub(super) fn parse(url: &str) -> Option<ServerUrl> {
        let url = Url::parse(url).ok()?;
        let part = |text: &str| decode(text).map(|text| (!text.is_empty()).then_some(text));
        Some(ServerUrl {
            host: part(url.host_str().unwrap_or_default())?,
            port: url.port(),
            user: part(url.username())?,
            password: part(url.password().unwrap_or_default())?,
            database: part(url.path().trim_start_matches('/'))?,
        })
    }
}

/// `None` if the result is not UTF-8.
pub(super) fn decode(text: &str) -> Option<String> {
    percent_decode_str(text).decode_utf8().ok().map(String::from)
}

/// The decoded names and values in the query of a URL. `+` is a space, except in `sslpassword`.
pub(super) fn options(url: &str) -> Vec<(String, String)> {
    let query = url.split_once('?').and_then(|(_, query)| query.split('#').next()).unwrap_or_default();
    let mut found = Vec::new();
    for option in query.split('&').filter(|option| !option.is_empty()) {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let plus = if name == "sslpassword" { "+" } else { " " };
        let decoded = |text: &str| percent_decode_str(&text.trim().replace('+', plus)).decode_utf8_lossy().into_owned();
        found.push((decoded(name), decoded(value)));
    }
    found
}

/// The last value of an option with several names.
pub(super) fn option(url: &str, names: &[&str]) -> Option<String> {
    options(url).into_iter().rfind(|(name, _)| names.contains(&name.as_str())).map(|(_, value)| value)
}

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
