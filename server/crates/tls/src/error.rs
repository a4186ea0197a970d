//! Errors in the settings of TLS and in the files that they name.

use std::path::{Path, PathBuf};
use std::{fmt, io};

/// The flag for the key of a command such as `larder top`. It shares the password of `tls-client-key-file`.
pub(crate) const KEY_FLAG: &str = "--key";

/// A setting, and why it cannot be used. The text says what to do.
#[derive(Debug)]
pub struct TlsConfigError {
    pub setting: &'static str,
    pub problem: TlsConfigProblem,
}

#[derive(Debug)]
pub enum TlsConfigProblem {
    /// The setting is empty, and another one needs it.
    Missing {
        needed_by: &'static str,
    },
    Unreadable(PathBuf, io::Error),
    /// The file lacks the expected content, such as a certificate.
    Nothing(PathBuf, &'static str),
    /// The key is encrypted, and there is no password.
    NoPassword(PathBuf),
    WrongPassword(PathBuf),
    /// The key is encrypted in a way that is not supported.
    OldEncryption(PathBuf),
    /// The private key belongs to another certificate.
    KeyMismatch,
    /// No protocol version or cipher is left.
    NothingSupported {
        found: String,
        supported: String,
    },
    Rejected(rustls::Error),
}

impl TlsConfigProblem {
    pub(crate) fn of(self, setting: &'static str) -> TlsConfigError {
        TlsConfigError { setting, problem: self }
    }
}

impl fmt::Display for TlsConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = |path: &Path| path.display().to_string();
        write!(f, "{}: ", self.setting)?;
        let key_setting = if self.setting == KEY_FLAG { "tls-client-key-file" } else { self.setting };
        match &self.problem {
            TlsConfigProblem::Missing { needed_by } => write!(f, "{needed_by} needs it, and it is not set"),
            TlsConfigProblem::Unreadable(path, error) => write!(f, "cannot read {}: {error}", file(path)),
            TlsConfigProblem::Nothing(path, what) => write!(f, "there is no {what} in {}", file(path)),
            TlsConfigProblem::NoPassword(path) => {
                write!(f, "the key in {} is encrypted: set {key_setting}-pass", file(path))
            }
            TlsConfigProblem::WrongPassword(path) => {
                write!(f, "the password in {key_setting}-pass does not decrypt {}", file(path))
            }
            TlsConfigProblem::OldEncryption(path) => write!(
                f,
                "the key in {} is encrypted in an old format; convert it with `openssl pkcs8 -topk8 -in OLD -out NEW`",
                file(path)
            ),
            TlsConfigProblem::KeyMismatch => f.write_str("the private key belongs to another certificate"),
            TlsConfigProblem::NothingSupported { found, supported } => {
                write!(f, "found '{found}', none of which is supported; supported: {supported}")
            }
            TlsConfigProblem::Rejected(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for TlsConfigError {}
