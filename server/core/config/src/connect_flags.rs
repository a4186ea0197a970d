//! The flags by which commands such as `larder top` encrypt their connection to a node and log in. They have the names
//! that redis-cli uses, which has no `--verify-host`.

use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use std::path::PathBuf;

/// How to connect to a node. The password is the setting `requirepass`, so it can also come from a variable or a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectOptions {
    /// `HOST:PORT` of a node. The default is this machine and the setting `port`.
    pub at: Option<String>,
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

/// The flag that stands for `--requirepass` when it follows a command.
pub(crate) const PASSWORD: &str = "pass";

/// Adds `--at`, which chooses `node`, and the other flags of a connection.
pub fn add(command: Command, node: &str) -> Command {
    let help = format!("{node} [default: this machine, at the configured port]");
    command.arg(Arg::new("at").long("at").value_name("HOST:PORT").help(help)).args(args())
}

/// The flags of every command that connects to a node, except `--at`.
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
    /// Reads the flags of [`add`].
    pub fn of(matches: &ArgMatches) -> ConnectOptions {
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
            ..ConnectOptions::default()
        };
        ConnectOptions {
            tls: for_tls != ConnectOptions::default(),
            at: matches.get_one("at").cloned(),
            user: matches.get_one("user").cloned(),
            ..for_tls
        }
    }
}
