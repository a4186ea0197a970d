//! Variables of secrets that are set but empty.
//!
//! A template yields such a variable both for an optional secret and for one that got lost on its way. The node does not
//! start if it would be unprotected. Without the other secrets, a login or a decryption fails by itself.

use super::checked::Config;
use super::raw::{ConfigError, RawConfig};
use super::table::SettingId;

/// The errors and the notices for these variables of a node.
pub fn check(variables: &[(SettingId, String)], raw: &RawConfig, config: &Config) -> (Vec<ConfigError>, Vec<String>) {
    let mut errors = Vec::new();
    let mut notices = Vec::new();
    for (id, variable) in variables {
        let name = id.row().name;
        let protects_node = match name {
            "requirepass" => true,
            "user" => config.requirepass.is_empty() && config.aclfile.is_none(),
            "cluster-secret" => config.is_clustered(),
            _ => false,
        };
        if protects_node && raw.source_of(*id).is_none() {
            let hint = format!("give it a value; to run without this secret, unset the variable or pass --{name} \"\"");
            errors.push(ConfigError { hint: Some(hint), ..ConfigError::new(variable, "the variable is empty") });
        } else {
            notices.push(format!("{variable} is ignored: it is empty"));
        }
    }
    (errors, notices)
}

#[cfg(test)]
mod tests {
    use crate::subcommand::{self, SettingsUse, Subcommand};
    use crate::table::{SETTINGS, Setting};
    use crate::{ConfigErrors, Invocation, NodeConfig, read_with};
    use std::ffi::OsString;

    const HEALTH: Subcommand =
        Subcommand { flags: || subcommand::command("health", ""), settings: SettingsUse::Read, run: |_, _| Ok(()) };

    fn start(args: &str, variable: &str, value: &str) -> Result<Invocation, ConfigErrors> {
        let args = std::iter::once("larder").chain(args.split_whitespace()).map(OsString::from);
        read_with(&[HEALTH], args, std::iter::once((variable.into(), value.into())))
    }

    fn node(args: &str, variable: &str, value: &str) -> NodeConfig {
        let Ok(Invocation::Run(node)) = start(args, variable, value) else { panic!("{args} {variable} is refused") };
        *node
    }

    #[test]
    fn files_and_variables_without_a_secret_are_refused() {
        let file = std::env::temp_dir().join(format!("larder-empty-secret-{}", std::process::id()));
        let path = file.to_str().unwrap();
        for variable in SETTINGS.iter().filter(|row| row.secret).flat_map(Setting::names).map(Setting::variable) {
            for text in ["", "\n", " \t\r\n", "\u{feff}", "\u{feff} \r\n"] {
                std::fs::write(path, text).unwrap();
                for args in ["", "health"] {
                    let error = start(args, &format!("{variable}_FILE"), path).unwrap_err().to_string();
                    assert!(error.contains(&format!("{variable}_FILE: the file {path} is empty")), "{error}");
                }
                assert!(text.is_empty() || start("", &variable, text).is_err(), "{variable}={text:?}");
            }
        }
        std::fs::write(path, "\u{feff}hush\r\n").unwrap();
        assert_eq!(node("", "LARDER_REQUIREPASS_FILE", path).config.requirepass, "hush");
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn the_secret_in_a_variable_is_taken_as_it_is() {
        for secret in ["hush\n", " hush \r\n", "\u{feff}hush"] {
            assert_eq!(node("", "LARDER_REQUIREPASS", secret).config.requirepass, secret);
        }
    }

    #[test]
    fn an_empty_variable_does_not_leave_a_node_unprotected() {
        for (args, variable) in [
            ("", "LARDER_REQUIREPASS"),
            ("", "LARDER_REQUIREPASS_FILE"),
            ("", "LARDER_USER"),
            ("--cluster-enabled yes", "LARDER_CLUSTER_SECRET"),
        ] {
            let error = start(args, variable, "").unwrap_err().to_string();
            assert!(error.contains(&format!("{variable}: the variable is empty")), "{error}");
        }
    }

    #[test]
    fn other_empty_variables_count_as_not_set() {
        for (args, variable) in [
            ("--requirepass hush", "LARDER_REQUIREPASS"),
            ("--requirepass=", "LARDER_REQUIREPASS"),
            ("", "LARDER_MASTERAUTH"),
            ("", "LARDER_CLUSTER_SECRET"),
        ] {
            assert_eq!(node(args, variable, "").notices, [format!("{variable} is ignored: it is empty")]);
        }
        assert!(start("health", "LARDER_REQUIREPASS", "").is_ok());
    }
}
