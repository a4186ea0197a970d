//! What the URL of a database says, as one list of options.
//!
//! An option is followed, known to be harmless, or refused. One that is merely ignored could choose another server, user or
//! schema in the user's own client.

use crate::config::OriginFileProblem;
use crate::url::{UrlPieces, is_option_name};
use percent_encoding::percent_decode_str;

/// The options that a driver follows. Each row has a name, and then the names that other clients have for it.
pub(super) type FollowedOptions = &'static [&'static [&'static str]];

/// Options for the pools, timeouts, caches and conversions of other clients. In lower case, and without `_` and `-`.
const HARMLESS: &str = "advisorylocks allowmultiqueries allowpublickeyretrieval applicationname assumeminserverversion autocommit \
    autoreconnect autosave binaryparameters binarytransfer cacheprepstmts cacheresultsetmetadata \
    cacheserverconfiguration characterencoding charset checkouttimeout clientencoding compress connectionlimit \
    connectiontimezone connhealthchecks connmaxage createdatabaseifnotexist datestrings defaultfetchsize \
    defaultqueryexecmode defaultrowfetchsize disableserversidecursors elidesetautocommits encoding hostrecheckseconds \
    idletimeout interpolateparams isolationlevel keepalives keepalivescount keepalivesidle keepalivesinterval loc \
    localinfile loggerlevel logintimeout maintaintimestats maxconnectionlifetime maxconnections \
    maxidleconnectionlifetime maxthreads minconnections minmessages multiplestatements multistatements parsetime \
    pgbouncer pool poolmaxconns poolminconns poolsize pooltimeout preferquerymode preparedstatementcachequeries \
    preparedstatementcachesize preparedstatementcachesizemib preparedstatements preparethreshold prepstmtcachesize \
    prepstmtcachesqllimit queuelimit readonly readtimeout reapingfrequency reconnect rewritebatchedinserts \
    rewritebatchedstatements scrammaxiterations serversidebinding servertimezone serverversion sockettimeout statementcachecapacity \
    statementcachesize statementlimit statementtimeout strict stringtype supa supportbignumbers tcpkeepalive \
    tcpnodelay tcpusertimeout timeout tinyint1isbit usecompression usecursorfetch uselegacydatetimecode \
    uselibpqcompat uselocalsessionstate useserverprepstmts useunicode waitforconnections waittimeout writetimeout \
    zerodatetimebehavior";

/// The settings of a session that the node replaces with its own, and what to use instead.
const REPLACED_SETTINGS: &[(&str, &str)] = &[
    ("statement_timeout", "the origin's timeout"),
    ("lock_timeout", "the origin's timeout"),
    ("max_statement_time", "the origin's timeout"),
    ("max_execution_time", "the origin's timeout"),
    ("lock_wait_timeout", "the origin's timeout"),
    ("extra_float_digits", "round() in the query"),
    ("character_set_client", "the option charset"),
    ("character_set_connection", "the option charset"),
    ("character_set_results", "the option charset"),
    ("collation_connection", "the option collation"),
];

/// The options that hold statements or flags.
const WITH_SETTINGS: &[&str] = &["options", "init_command", "sessionVariables"];

/// What other clients write for an `sslmode`.
const TLS_MODES: &[(&str, &str, &str)] = &[
    ("ssl", r#"{"rejectUnauthorized":true}"#, "verify-full"),
    ("ssl", r#"{"rejectUnauthorized":false}"#, "require"),
    ("ssl", "disable", "disable"),
    ("ssl", "prefer", "prefer"),
    ("ssl", "require", "require"),
    ("ssl", "verify-ca", "verify-ca"),
    ("ssl", "verify-full", "verify-full"),
    ("sslaccept", "strict", "verify-full"),
    ("sslmode", "no-verify", "require"),
];

/// An unknown option is about security if its name contains one of these. [`TlsSettings`](super::tls::TlsSettings) judges it.
const SECURITY_WORDS: &[&str] =
    &["auth", "binding", "cert", "cipher", "crl", "crypt", "gss", "krb", "require", "secur", "ssl", "tls", "verif"];

/// The options in which `+` is itself, as for `psql`. Elsewhere, and for most drivers of JDBC, it is a space.
const WITH_PLUS: &[&str] = &["user", "password", "dbname", "host", "socket", "passfile", "sslpassword", "timezone"];

/// The decoded names and values. The user, password, hosts, ports and database before the `?` come first.
#[derive(Default)]
pub(super) struct DatabaseUrl {
    pub(super) options: Vec<(String, String)>,
    /// The names of the harmless options.
    pub(super) ignored: Vec<String>,
}

impl DatabaseUrl {
    pub(super) fn parse(url: &str, followed: FollowedOptions) -> Result<DatabaseUrl, OriginFileProblem> {
        let pieces = UrlPieces::of(url.trim()).ok_or(OriginFileProblem::Url)?;
        let (user, password) = pieces.login.split_once(':').unwrap_or((pieces.login, ""));
        let (hosts, ports): (Vec<&str>, Vec<&str>) = pieces.hosts.split(',').map(split_port).unzip();
        if ports.iter().any(|port| !port.is_empty() && port.parse::<u16>().is_err()) {
            return Err(OriginFileProblem::Url);
        }
        // MySQL's driver for Java decodes the login like the options, and lets it override them.
        let is_connector_j = url.starts_with("jdbc:mysql:");
        let has_form_encoding = url.starts_with("jdbc:") && !url.starts_with("jdbc:mariadb:");
        let mut found = DatabaseUrl::default();
        let mut login = Vec::new();
        let names = ["user", "password", "host", "port", "dbname"];
        for (name, text) in names.into_iter().zip([user, password, &hosts.join(","), &ports.join(","), pieces.path]) {
            let overrides = is_connector_j && matches!(name, "user" | "password");
            let value = decode(&text.replace('+', if overrides { " " } else { "+" })).ok_or(OriginFileProblem::Url)?;
            if !value.is_empty() {
                if overrides { &mut login } else { &mut found.options }.push((name.to_owned(), value));
            }
        }
        for (name, text) in split_options(pieces.query) {
            let name = decode(name).ok_or(OriginFileProblem::Url)?;
            // It may be the rest of a password with `&`, which no error may show.
            let follows_password = found.options.last().is_some_and(|(last, _)| last == "password");
            if follows_password && pieces.query.split('&').any(|option| option == name) && name != "ssl" {
                return Err(OriginFileProblem::Url);
            }
            let keeps_plus = !has_form_encoding && WITH_PLUS.contains(&followed_name(&name, followed).unwrap_or(&name));
            let value = decode(&text.replace('+', if keeps_plus { "+" } else { " " }));
            found.add(&name, value.ok_or(OriginFileProblem::Url)?, followed)?;
        }
        found.options.extend(login);
        found.join_hosts_with_ports();
        Ok(found)
    }

    /// SQLAlchemy names several servers as `host=one:5432&host=two:5432`.
    fn join_hosts_with_ports(&mut self) {
        let named = self.options.iter().filter(|(name, _)| name == "host").map(|(_, value)| split_port(value));
        let (hosts, ports): (Vec<&str>, Vec<&str>) = named.filter(|(_, port)| port.parse::<u16>().is_ok()).unzip();
        if !hosts.is_empty() {
            let joined = [("host".to_owned(), hosts.join(",")), ("port".to_owned(), ports.join(","))];
            self.options.extend(joined);
        }
    }

    pub(super) fn add(
        &mut self,
        name: &str,
        value: String,
        followed: FollowedOptions,
    ) -> Result<(), OriginFileProblem> {
        let plain = name.to_ascii_lowercase().replace(['_', '-'], "");
        if let Some((.., mode)) = TLS_MODES.iter().find(|row| row.0 == name && row.1 == value) {
            self.options.push(("sslmode".to_owned(), (*mode).to_owned()));
        } else if let Some(own_name) = followed_name(name, followed) {
            self.options.push((own_name.to_owned(), value));
        } else if !is_option_name(name) {
            return Err(OriginFileProblem::Url);
        } else if HARMLESS.split(' ').any(|harmless| harmless == plain) {
            self.ignored.push(name.to_owned());
        } else if is_about_security(name) {
            self.options.push((name.to_owned(), value));
        } else {
            let advice = "is unknown, and may choose another server, user or schema; remove it, or correct its name";
            return Err(OriginFileProblem::UrlOption(name.to_owned(), advice));
        }
        Ok(())
    }

    /// The last value of an option with several names.
    pub(super) fn option(&self, names: &[&str]) -> Option<String> {
        self.options.iter().rfind(|(name, _)| names.contains(&name.as_str())).map(|(_, value)| value.clone())
    }

    /// The value of an option, unless that is empty.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.option(&[name]).filter(|value| !value.is_empty())
    }

    /// A warning for each setting that the URL makes in vain.
    pub(super) fn replaced_settings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, value) in &self.options {
            let text = if WITH_SETTINGS.contains(&name.as_str()) { value } else { name };
            let words = larder_capture::words(&text.replace("-c", " "));
            for (setting, instead) in REPLACED_SETTINGS {
                if words.contains(*setting) {
                    warnings.push(format!("{setting} in the URL has no effect; use {instead}"));
                }
            }
        }
        warnings
    }

    /// Each `NAME` and value of the options `group[NAME]`.
    pub(super) fn group<'a>(&'a self, group: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.options.iter().filter_map(move |(name, value)| {
            Some((name.strip_prefix(group)?.strip_prefix('[')?.strip_suffix(']')?, value.as_str()))
        })
    }
}

/// A row such as `options[]` stands for all names in those brackets.
fn followed_name(name: &str, followed: FollowedOptions) -> Option<&str> {
    let is_in_group = |row: &&[&str]| row[0].strip_suffix(']').is_some_and(|start| name.starts_with(start));
    if name.ends_with(']') && followed.iter().any(is_in_group) {
        return Some(name);
    }
    followed.iter().find(|row| row.contains(&name)).map(|row| row[0])
}

pub(super) fn is_about_security(name: &str) -> bool {
    let lower_case = name.to_ascii_lowercase();
    !name.ends_with(']') && SECURITY_WORDS.iter().any(|word| lower_case.contains(*word))
}

/// Splits `host:port` or `[address]:port`.
fn split_port(text: &str) -> (&str, &str) {
    match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, port)) => (address, port.strip_prefix(':').unwrap_or(port)),
        None => text.split_once(':').unwrap_or((text, "")),
    }
}

/// The names and values in the query of a URL, as they are written.
pub(super) fn split_options(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let options = query.split('&').filter(|option| !option.is_empty());
    options
        .map(|option| option.split_once('=').unwrap_or((option, "")))
        .map(|(name, value)| (name.trim(), value.trim()))
}

/// `None` if the result is not UTF-8.
pub(super) fn decode(text: &str) -> Option<String> {
    percent_decode_str(text).decode_utf8().ok().map(String::from)
}

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The error for a value that an option cannot have.
pub(super) fn invalid(name: &str, advice: &'static str) -> OriginFileProblem {
    OriginFileProblem::UrlOption(name.to_owned(), advice)
}
