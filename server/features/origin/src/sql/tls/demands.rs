//! The options of `psql` that protect a connection, besides its mode and its files.

use crate::config::OriginFileProblem;
use larder_tls::error::TlsConfigProblem;

/// Their names in a URL, and their variables.
pub(super) const OPTIONS: [(&str, Option<&str>); 13] = [
    ("channel_binding", Some("PGCHANNELBINDING")),
    ("gssencmode", Some("PGGSSENCMODE")),
    ("require_auth", Some("PGREQUIREAUTH")),
    ("requirepeer", Some("PGREQUIREPEER")),
    ("ssl_max_protocol_version", Some("PGSSLMAXPROTOCOLVERSION")),
    ("ssl_min_protocol_version", Some("PGSSLMINPROTOCOLVERSION")),
    ("sslcertmode", Some("PGSSLCERTMODE")),
    ("sslcompression", None),
    ("sslcrl", Some("PGSSLCRL")),
    ("sslcrldir", Some("PGSSLCRLDIR")),
    ("sslnegotiation", None),
    ("sslpassword", None),
    ("sslsni", Some("PGSSLSNI")),
];

/// The values of `require_auth`.
const METHODS: [&str; 7] = ["none", "password", "md5", "scram-sha-256", "gss", "sspi", "oauth"];

/// Whether the login proves that both ends see the same certificate (RFC 5929).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::sql) enum BindingMode {
    #[default]
    Disable,
    Prefer,
    Require,
}

#[derive(Clone, Default)]
pub(in crate::sql) struct Demands {
    pub(in crate::sql) binding: BindingMode,
    /// The ways to log in that the server must not choose.
    pub(in crate::sql) refused_methods: Vec<&'static str>,
    /// The one version of TLS that is allowed, or an empty text.
    pub(in crate::sql) protocol: &'static str,
    pub(in crate::sql) key_password: String,
    pub(in crate::sql) omits_server_name: bool,
}

impl Demands {
    /// Applies one of [`OPTIONS`]. `None` if its value cannot be honoured.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Option<()> {
        match (name, value) {
            ("channel_binding", "prefer") => self.binding = BindingMode::Prefer,
            ("channel_binding", "require") => self.binding = BindingMode::Require,
            ("ssl_max_protocol_version", "TLSv1.2") => self.protocol = "TLSv1.2",
            ("ssl_min_protocol_version", "TLSv1.3") if self.protocol.is_empty() => self.protocol = "TLSv1.3",
            ("sslsni", "0") => self.omits_server_name = true,
            (_, "")
            | ("channel_binding", "disable")
            | ("gssencmode", "disable" | "prefer")
            | ("ssl_max_protocol_version", "TLSv1.3")
            | ("ssl_min_protocol_version", "TLSv1" | "TLSv1.1" | "TLSv1.2")
            | ("sslcertmode", "allow")
            | ("sslcompression", "0")
            | ("sslnegotiation", "postgres")
            | ("sslsni", "1") => {}
            ("sslpassword", _) => self.key_password = value.to_owned(),
            ("require_auth", _) => {
                // Either all methods are negated, or none.
                let sign = if value.starts_with('!') { "!" } else { "" };
                let listed = value.split(',').map(|it| it.strip_prefix(sign).filter(|it| METHODS.contains(it)));
                let listed: Vec<&str> = listed.collect::<Option<_>>()?;
                self.refused_methods =
                    METHODS.into_iter().filter(|it| listed.contains(it) != sign.is_empty()).collect();
            }
            _ => return None,
        }
        Some(())
    }
}

/// The error for an option, a variable or a file that asks for a protection which the node cannot give.
pub(super) fn unsupported(name: &str) -> OriginFileProblem {
    OriginFileProblem::Certificates(Box::new(
        TlsConfigProblem::UnsupportedOption(name.to_owned()).of("security option"),
    ))
}
