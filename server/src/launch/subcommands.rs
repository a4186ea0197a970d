//! The subcommands of `larder`, in the order of its help. Each has its flags beside its code.

use larder_config::subcommand::Subcommand;

pub const SUBCOMMANDS: &[Subcommand] = &[
    #[cfg(feature = "tools")]
    super::demo::DEMO,
    #[cfg(feature = "tools")]
    larder_cli::rdb::RDB,
    #[cfg(feature = "tools")]
    larder_cli::cluster::CLUSTER,
    #[cfg(feature = "sites")]
    larder_sites_feature::cli::SITES,
    #[cfg(feature = "tools")]
    larder_cli::top::TOP,
    larder_advisor::cli::ADVISE,
    #[cfg(feature = "tools")]
    larder_cli::health::HEALTH,
    #[cfg(feature = "tools")]
    larder_backup::BACKUP,
    #[cfg(feature = "tools")]
    larder_backup::RESTORE,
    #[cfg(feature = "tools")]
    larder_import::IMPORT,
    #[cfg(feature = "origins")]
    larder_origin_feature::cli::ORIGINS,
    #[cfg(feature = "tools")]
    larder_cli::up::UP,
];

#[cfg(test)]
mod tests {
    use super::SUBCOMMANDS;
    use larder_config::subcommand::chosen;
    use larder_config::{Config, ConnectOptions, Invocation, program_flags, read_with, secrets};
    use std::ffi::OsString;

    fn words(line: &str) -> impl Iterator<Item = OsString> {
        line.split(' ').map(OsString::from)
    }

    fn read(line: &str) -> Result<Invocation, String> {
        read_with(SUBCOMMANDS, words(line), std::iter::empty()).map_err(|errors| errors.to_string())
    }

    fn printed(line: &str) -> String {
        let Ok(Invocation::Print(text)) = read(line) else { panic!("{line}") };
        text.text(false)
    }

    fn connection(line: &str) -> (ConnectOptions, Box<Config>) {
        let Ok(Invocation::Subcommand(call, config)) = read(line) else { panic!("{line}") };
        (ConnectOptions::of(chosen(&call.matches).1), config)
    }

    #[test]
    fn the_flags_are_valid_and_the_help_is_short() {
        program_flags(SUBCOMMANDS).debug_assert();
        assert!(printed("larder -h").lines().count() <= 30);
        assert_eq!(printed("larder origins help"), printed("larder origins --help"));
        assert!(printed("larder rdb").contains("check"));
        assert!(read("larder rdb check").unwrap_err().contains("<FILE>"));
    }

    #[test]
    fn a_command_takes_the_flags_of_redis_cli() {
        let (options, config) =
            connection("larder cluster drain --cacert=ca --cert c --key k --pass hush --user app 7001");
        let [cacert, cert, key] = ["ca", "c", "k"].map(|path| Some(path.into()));
        let user = Some("app".into());
        assert_eq!(options, ConnectOptions { tls: true, cacert, cert, key, user, ..ConnectOptions::default() });
        assert_eq!(config.requirepass, "hush");
        for command in ["sites status", "top", "advise", "health", "backup f", "restore f --force"] {
            let (options, config) = connection(&format!("larder {command} --at h:1 --user ops --port 7101"));
            let expected =
                ConnectOptions { at: Some("h:1".into()), user: Some("ops".into()), ..ConnectOptions::default() };
            assert_eq!((options, config.port), (expected, 7101), "{command}");
        }
    }

    #[test]
    fn other_commands_do_not() {
        for line in ["larder --tls", "larder --pass hush", "larder up folder --tls", "larder health --cert c"] {
            assert!(read(line).is_err(), "{line}");
        }
        assert!(read("larder config explain user --user app on nopass").is_ok());
        assert!(read("larder --json top").unwrap_err().contains("unexpected argument '--json'"));
        assert!(read("larder import a b --port 1").unwrap_err().contains("larder import has no settings"));
    }

    #[test]
    fn secrets_are_found_among_the_arguments() {
        for (line, expected) in [
            (
                "larder --requirepass one --port 7000 --MASTERAUTH=two --cluster-secret three cluster status",
                "one two three",
            ),
            ("larder top --pass hush", "hush"),
            ("larder import redis://:hush@old new", "redis://:hush@old"),
        ] {
            assert_eq!(secrets(SUBCOMMANDS, words(line)).join(" "), expected);
        }
    }

    #[test]
    fn unknown_commands_are_reported() {
        let error = read("larder inspect").unwrap_err();
        assert!(
            error.starts_with("larder inspect: there is no such command or file; the commands are config, demo, rdb,"),
            "{error}"
        );
        assert_eq!(
            read("larder clsuter status").unwrap_err(),
            "larder clsuter: there is no such command or file; did you mean larder cluster?"
        );
    }

    #[test]
    fn the_man_page_and_the_completions_have_commands_flags_and_settings() {
        assert!(printed("larder generate man").contains(".TH LARDER 1"));
        for kind in ["man", "bash", "zsh", "fish"] {
            let text = printed(&format!("larder generate {kind}"));
            for word in ["rebalance", "cutover", "cacertdir", "maxmemory"] {
                assert!(text.contains(word), "{kind} lacks {word}");
            }
        }
    }
}
