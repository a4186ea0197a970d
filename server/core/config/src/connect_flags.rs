//! The flags by which commands such as `larder top` encrypt their connection to a node and log in. They have the names
//! that redis-cli uses, which has no `--verify-host`.

use clap::{Arg, ArgAction, ArgMatches, ValueHint};
use std::path::PathBuf;

/// How to connect to a node. The password is the setting `requirepass`, so it can also come from a variable or a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectOptions {
    /// Whether `--tls` or another flag for TLS was given.
    pub tls: bool,
    /// The authorities to trust.
    pub cacert: Option<PathBuf>,
    /// A folder with more of them.
    pub cacertdir: Option<PathBuf>,
    /// The host name to ask the server for, in place of that in the address.
    pub sni: Option<String>,
    /// Whether the server's certificate must have that name.
    pub verify_host: bool,
    /// Whether any certificate of the server is accepted.
    pub insecure: bool,
    /// The client's certificate.
    pub cert: Option<PathBuf>,
    /// The private key of `cert`.
    pub key: Option<PathBuf>,
    /// The user to log in as.
    pub user: Option<String>,
}

/// The flags that are not settings when they follow a command.
pub(crate) const NAMES: &[&str] =
    &["tls", "cacert", "cacertdir", "cert", "key", "sni", "verify-host", "insecure", "user"];

/// The flag that stands for `--requirepass` when it follows a command.
pub(crate) const PASSWORD: &str = "pass";

/// The flags of every command that connects to a node.
pub(crate) fn args() -> [Arg; 10] {
    let flag = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help);
    let file = |name, help| {
        flag(name, help).value_name("FILE").value_hint(ValueHint::FilePath).value_parser(clap::value_parser!(PathBuf))
    };
    [
        flag("tls", "Connect with TLS [default: on if the port setting is 0]").action(ArgAction::SetTrue),
        file("cacert", "The CA certificate to verify the node with [default: the tls-ca-cert-file setting]"),
        file("cacertdir", "A folder of CA certificates to verify the node with")
            .value_name("DIR")
            .value_hint(ValueHint::DirPath),
        file("cert", "The client certificate to present to the node [default: the configured one]").requires("key"),
        file("key", "The private key of --cert").requires("cert"),
        flag("sni", "The host name to ask the server for [default: that of its address]").value_name("HOST"),
        flag("verify-host", "Also check that the node's certificate is for that host").action(ArgAction::SetTrue),
        flag("insecure", "Accept any certificate of the node").action(ArgAction::SetTrue).conflicts_with("verify-host"),
        flag("user", "The user to log in as").value_name("NAME"),
        flag(PASSWORD, "The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]")
            .value_name("TEXT"),
    ]
}

impl ConnectOptions {
    /// Reads the flags of [`args`].
    pub(crate) fn of(matches: &ArgMatches) -> ConnectOptions {
        let path = |name: &str| matches.get_one::<PathBuf>(name).cloned();
        let for_tls = ConnectOptions {
            tls: matches.get_flag("tls"),
            cacert: path("cacert"),
            cacertdir: path("cacertdir"),
            sni: matches.get_one("sni").cloned(),
            verify_host: matches.get_flag("verify-host"),
            insecure: matches.get_flag("insecure"),
            cert: path("cert"),
            key: path("key"),
            user: None,
        };
        ConnectOptions { tls: for_tls != ConnectOptions::default(), user: matches.get_one("user").cloned(), ..for_tls }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterAction, Invocation, read, secrets};
    use std::ffi::OsString;

    fn words(line: &str) -> impl Iterator<Item = OsString> {
        line.split(' ').map(OsString::from)
    }

    #[test]
    fn a_command_takes_the_flags_of_redis_cli() {
        let line = "larder cluster drain --cacert=ca --cert c --key k --pass hush --user app 7001";
        let Ok(Invocation::Cluster(job, config)) = read(words(line), std::iter::empty()) else { panic!("{line}") };
        let [cacert, cert, key] = ["ca", "c", "k"].map(|path| Some(path.into()));
        assert_eq!(
            job.connect,
            ConnectOptions { tls: true, cacert, cert, key, user: Some("app".into()), ..ConnectOptions::default() }
        );
        assert_eq!(job.action, ClusterAction::Drain { node: "7001".into(), cancel: false });
        assert_eq!(config.requirepass, "hush");
        assert!(secrets(words(line)).contains(&"hush".to_owned()));
    }

    #[test]
    fn other_commands_do_not() {
        for line in ["larder --tls", "larder --pass hush", "larder up folder --tls", "larder health --cert c"] {
            assert!(read(words(line), std::iter::empty()).is_err(), "{line}");
        }
        assert!(read(words("larder config explain user --user app on nopass"), std::iter::empty()).is_ok());
    }
}
