//! The syntax of `redis://` URLs, for the client and for `larder import`. Each gives the parts its own meaning.

/// The parts of `[LOGIN@]HOSTS[/PATH][?QUERY]`, still percent-encoded.
#[derive(Debug, PartialEq, Eq)]
pub struct UrlParts<'a> {
    pub login: Option<&'a str>,
    pub hosts: &'a str,
    pub path: &'a str,
    query: &'a str,
}

/// What an unescaped `?` before the last `@` means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlyQuestionMark {
    /// An option has an `@` in its value.
    StartsQuery,
    IsInPassword,
}

impl<'a> UrlParts<'a> {
    /// Splits what follows the scheme. A password may contain an `@` or a `/` that is not encoded.
    pub fn split(text: &'a str, question_mark: EarlyQuestionMark) -> UrlParts<'a> {
        let login_end = match question_mark {
            EarlyQuestionMark::StartsQuery => text.split('?').next().unwrap_or(text).rfind('@'),
            EarlyQuestionMark::IsInPassword => text.rfind('@'),
        };
        let rest = login_end.map_or(text, |end| &text[end + 1..]);
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, path) = place.split_once('/').unwrap_or((place, ""));
        UrlParts { login: login_end.map(|end| &text[..end]), hosts, path, query }
    }

    /// The names and values in the query. An option without `=` has an empty value.
    pub fn options(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let options = self.query.split('&').filter(|option| !option.is_empty());
        options.map(|option| option.split_once('=').unwrap_or((option, "")))
    }
}

/// What is wrong with `HOST[:PORT]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressError {
    NoClosingBracket,
    NoHost,
    InvalidPort,
    TextAfterBracket,
}

/// Splits `HOST[:PORT]` or `[IPV6][:PORT]`. The host is returned without brackets.
///
/// # Errors
///
/// [`AddressError`]
pub fn host_and_port(text: &str, default_port: u16) -> Result<(&str, u16), AddressError> {
    let (host, port) = match text.strip_prefix('[') {
        Some(inner) => inner.split_once(']').ok_or(AddressError::NoClosingBracket)?,
        None => text.find(':').map_or((text, ""), |at| text.split_at(at)),
    };
    if host.is_empty() {
        return Err(AddressError::NoHost);
    }
    match port.strip_prefix(':') {
        Some(port) => Ok((host, port.parse().ok().filter(|port| *port > 0).ok_or(AddressError::InvalidPort)?)),
        None if port.is_empty() => Ok((host, default_port)),
        None => Err(AddressError::TextAfterBracket),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_early_question_mark_has_two_meanings() {
        let text = "app:a/b?c=d@cache/2?e";
        let in_password = UrlParts { login: Some("app:a/b?c=d"), hosts: "cache", path: "2", query: "e" };
        assert_eq!(UrlParts::split(text, EarlyQuestionMark::IsInPassword), in_password);
        let in_query = UrlParts { login: None, hosts: "app:a", path: "b", query: "c=d@cache/2?e" };
        assert_eq!(UrlParts::split(text, EarlyQuestionMark::StartsQuery), in_query);
    }
}
