//! The pieces of an origin's URL, as they are written. It reads databases' URLs as `psql` does.

use larder_capture::Dialect;

const POSTGRES_SCHEMES: [&str; 4] = ["postgres", "postgresql", "postgis", "pgsql"];
const MYSQL_SCHEMES: [&str; 4] = ["mysql", "mariadb", "mysql2", "trilogy"];
const SERVER_OPTIONS: [&str; 8] =
    ["host", "hostaddr", "port", "service", "socket", "unix_socket", "socketPath", "localSocket"];

/// The kind of database that a URL names. The scheme may follow `jdbc:`, or end in a driver, as in `postgresql+psycopg`.
pub(crate) fn dialect_of(url: &str) -> Option<Dialect> {
    if url.starts_with("sqlite:") {
        return Some(Dialect::Sqlite);
    }
    let scheme = url.strip_prefix("jdbc:").unwrap_or(url).split([':', '+']).next()?;
    if POSTGRES_SCHEMES.contains(&scheme) {
        Some(Dialect::Postgres)
    } else {
        MYSQL_SCHEMES.contains(&scheme).then_some(Dialect::Mysql)
    }
}

/// `SCHEME://login@hosts/path?query`. A piece that is left out is empty.
#[cfg_attr(not(feature = "sql"), expect(dead_code, reason = "only the SQL drivers read some fields"))]
pub(crate) struct UrlPieces<'a> {
    pub(crate) login: &'a str,
    pub(crate) hosts: &'a str,
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
}

impl UrlPieces<'_> {
    pub(crate) fn of(url: &str) -> Option<UrlPieces<'_>> {
        let rest = url.split_once("://")?.1;
        let mut authority = rest.split('/').next()?;
        // A `?` is part of the password, unless an option follows it, as in `host?user=ann@example.com`.
        if let Some((before, behind)) = authority.split_once('?')
            && behind.split_once('=').is_some_and(|(name, _)| is_option_name(name))
            && (before.contains('@') || before.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_ok()))
        {
            authority = before;
        }
        let (login, rest) = authority.rfind('@').map_or(("", rest), |at| (&rest[..at], &rest[at + 1..]));
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, path) = place.split_once('/').unwrap_or((place, ""));
        Some(UrlPieces { login, hosts, path, query })
    }
}

/// Any other text may be a piece of a password, which no error may show.
pub(crate) fn is_option_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "_-.[]".contains(it))
}

/// The password in a URL, as it is written there.
pub(crate) fn password_in(url: &str) -> Option<&str> {
    let of_user = UrlPieces::of(url)?.login.split_once(':').map(|(_, password)| password);
    of_user.or_else(|| url.split(['?', '&']).find_map(|option| option.strip_prefix("password=")))
}

/// What a URL has before and after its password.
pub(crate) fn around_password(url: &str) -> (&str, &str) {
    let Some(password) = password_in(url) else { return (url, "") };
    let start = password.as_ptr().addr() - url.as_ptr().addr();
    (&url[..start], &url[start + password.len()..])
}

/// The pieces of a URL that choose the server, whatever the user, the database and the settings are.
pub(crate) fn server_of(url: &str) -> Vec<&str> {
    let pieces = match UrlPieces::of(url) {
        Some(pieces) if !url.starts_with("sqlite:") => pieces,
        _ => return vec![url],
    };
    let mut server = vec![pieces.hosts];
    for option in pieces.query.split('&') {
        if option.split_once('=').is_some_and(|(name, _)| SERVER_OPTIONS.contains(&name)) {
            server.push(option);
        }
    }
    server
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_have_the_signs_of_a_url() {
        for password in ["a#b", "a?b", "a?b=c", "12?x", "a@b"] {
            assert_eq!(password_in(&format!("postgres://ann:{password}@db:5/shop?a=b@c")), Some(password));
        }
        assert_eq!(password_in("postgres://db:5?user=ann@example.com"), None);
    }
}
