//! The names of sites, and the addresses of the other sites: `NAME HOST:PORT [HOST:PORT ...]`.

use std::fmt;
use std::net::Ipv6Addr;

/// The maximum length of a site's name, in bytes.
pub const SITE_NAME_MAX: usize = 32;

/// The maximum number of other sites.
pub const SITE_PEERS_MAX: usize = 3;

/// Another site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SitePeer {
    pub name: String,
    /// The hosts and ports of some of its nodes, at least one. IPv6 addresses have no brackets.
    pub addresses: Vec<(String, u16)>,
}

impl fmt::Display for SitePeer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.name)?;
        self.addresses.iter().try_for_each(|(host, port)| match host.contains(':') {
            true => write!(out, " [{host}]:{port}"),
            false => write!(out, " {host}:{port}"),
        })
    }
}

/// The value of `site` or `site-peer` is not valid. Each variant has the word that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SiteSettingError {
    #[error("'{0}' is not the name of a site: use 1 to {SITE_NAME_MAX} letters, digits, - and _")]
    Name(String),
    #[error("'{0}' is not HOST:PORT or [IPV6]:PORT")]
    Address(String),
    #[error("the site '{0}' has no address")]
    NoAddress(String),
}

/// Checks the name of a site.
///
/// # Errors
///
/// [`SiteSettingError::Name`]
pub fn check_site_name(name: &str) -> Result<(), SiteSettingError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_valid = (1..=SITE_NAME_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    if is_valid { Ok(()) } else { Err(SiteSettingError::Name(name.to_owned())) }
}

/// Parses names, each followed by addresses. One value may have several sites, as a variable cannot be repeated.
pub(crate) fn parse_site_peers(args: &[&str]) -> Result<Vec<SitePeer>, SiteSettingError> {
    let words = args.iter().flat_map(|arg| arg.split(|letter: char| letter.is_ascii_whitespace() || letter == ','));
    let mut words = words.filter(|word| !word.is_empty()).peekable();
    let mut peers = Vec::new();
    while let Some(name) = words.next() {
        check_site_name(name)?;
        let first = words.next().ok_or_else(|| SiteSettingError::NoAddress(name.to_owned()))?;
        let others = std::iter::from_fn(|| words.next_if(|word| check_site_name(word).is_err()));
        let parse = |word: &str| address(word).ok_or_else(|| SiteSettingError::Address(word.to_owned()));
        let addresses = std::iter::once(first).chain(others).map(parse).collect::<Result<Vec<_>, _>>()?;
        peers.push(SitePeer { name: name.to_owned(), addresses });
    }
    Ok(peers)
}

fn address(word: &str) -> Option<(String, u16)> {
    let (host, port) = word.rsplit_once(':')?;
    let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(bare) => bare.parse::<Ipv6Addr>().is_ok().then(|| (bare.to_owned(), port)),
        None => (!host.is_empty() && host.bytes().all(is_allowed)).then(|| (host.to_owned(), port)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_parse_back() {
        let peers = parse_site_peers(&["west", "cache.west:6379", "[::1]:65535, north_2 10.0.0.1:1"]).unwrap();
        assert_eq!(peers[0].addresses, [("cache.west".to_owned(), 6379), ("::1".to_owned(), 65535)]);
        let lines: Vec<String> = peers.iter().map(SitePeer::to_string).collect();
        assert_eq!(lines, ["west cache.west:6379 [::1]:65535", "north_2 10.0.0.1:1"]);
        assert_eq!(parse_site_peers(&[""]), Ok(Vec::new()));
    }

    #[test]
    fn errors_name_the_wrong_word() {
        for word in ["host", ":1", "h:0", "h:65536", "::1:6379", "[h]:1", "redis://h:1"] {
            assert_eq!(parse_site_peers(&["west", word]), Err(SiteSettingError::Address(word.to_owned())));
        }
        assert_eq!(parse_site_peers(&["west"]), Err(SiteSettingError::NoAddress("west".to_owned())));
        assert_eq!(parse_site_peers(&["h:1"]), Err(SiteSettingError::Name("h:1".to_owned())));
        assert!(check_site_name(&"a".repeat(32)).is_ok() && check_site_name(&"a".repeat(33)).is_err());
    }
}
