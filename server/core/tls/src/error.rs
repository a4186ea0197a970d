//! Errors in the settings of TLS and in the files that they name.

use std::path::PathBuf;
use std::{fmt, io};

/// The flag for the key of a command such as `larder top`. It shares the password of `tls-client-key-file`.
pub(crate) const KEY_FLAG: &str = "--key";

/// A setting, and why it cannot be used. The text says what to do.
#[derive(Debug)]
pub struct TlsConfigError {
    pub setting: &'static str,
    pub problem: TlsConfigProblem,
}

/// Why a setting or a file cannot be used.
#[derive(Debug)]
pub enum TlsConfigProblem {
    /// The setting is empty, and another one needs it.
    Missing {
        needed_by: &'static str,
    },
    Unreadable(PathBuf, io::Error),
    /// The file lacks the expected content, such as a certificate.
    Nothing(PathBuf, &'static str),
    /// A block of this kind is incomplete, or has other content.
    Damaged(PathBuf, &'static str),
    /// The file is not text.
    Binary(PathBuf),
    /// The key is encrypted, and there is no password.
    NoPassword(PathBuf),
    WrongPassword(PathBuf),
    /// The key is encrypted in a way that is not supported.
    UnsupportedEncryption(PathBuf),
    /// The key has an algorithm or a size that is not supported.
    UnsupportedKey {
        path: PathBuf,
        rsa_bits: Option<usize>,
    },
    /// The private key belongs to another certificate.
    KeyMismatch {
        key: PathBuf,
        certificate: PathBuf,
    },
    /// The option of a database with this name asks for something that the node cannot do.
    UnsupportedOption(String),
    /// No protocol version or cipher is left.
    NothingSupported {
        found: String,
        supported: String,
    },
}

impl TlsConfigProblem {
    /// Adds the setting, flag or option that has this problem.
    pub fn of(self, setting: &'static str) -> TlsConfigError {
        TlsConfigError { setting, problem: self }
    }
}

impl fmt::Display for TlsConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.setting)?;
        let password = match self.setting {
            KEY_FLAG => "tls-client-key-file-pass".to_owned(),
            "sslkey" => "sslpassword".to_owned(),
            setting => format!("{setting}-pass"),
        };
        match &self.problem {
            TlsConfigProblem::Missing { needed_by } => write!(f, "{needed_by} needs it, and it is not set"),
            TlsConfigProblem::Unreadable(path, error) => write!(f, "cannot read {}: {error}", path.display()),
            TlsConfigProblem::Nothing(path, what) => write!(f, "there is no {what} in {}", path.display()),
            TlsConfigProblem::Damaged(path, what) => {
                write!(f, "a {what} in {} is incomplete or damaged; copy the file again", path.display())
            }
            TlsConfigProblem::Binary(path) => write!(
                f,
                "{path} is binary, not PEM; convert a certificate with `openssl x509 -inform DER -in {path} -out NEW`, \
                 a key with `openssl pkey -inform DER -in {path} -out NEW`, or a PKCS #12 file with \
                 `openssl pkcs12 -nodes -in {path} -out NEW`",
                path = path.display()
            ),
            TlsConfigProblem::NoPassword(path) => {
                write!(f, "the key in {} is encrypted: set {password}", path.display())
            }
            TlsConfigProblem::WrongPassword(path) => {
                write!(f, "the password in {password} does not decrypt {}", path.display())
            }
            TlsConfigProblem::UnsupportedEncryption(path) => write!(
                f,
                "the key in {path} is encrypted with an unsupported cipher; convert it with \
                 `openssl pkey -provider default -provider legacy -in {path} -aes256 -out NEW`",
                path = path.display()
            ),
            TlsConfigProblem::UnsupportedKey { path, rsa_bits } => {
                match rsa_bits {
                    Some(bits) => write!(f, "the RSA key of {bits} bits in {} is not supported", path.display())?,
                    None => write!(f, "the kind of key in {} is not supported", path.display())?,
                }
                f.write_str(
                    "; supported: RSA with 2048, 3072 or 4096 bits and the exponent 65537, ECDSA with P-256, P-384 or \
                     P-521, and Ed25519. Create a key and a request for its certificate with \
                     `openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout NEW -out REQUEST`",
                )
            }
            TlsConfigProblem::KeyMismatch { key, certificate } => write!(
                f,
                "the private key belongs to another certificate: {} does not fit the first certificate in {}",
                key.display(),
                certificate.display()
            ),
            TlsConfigProblem::UnsupportedOption(name) => write!(
                f,
                "{name} is not supported, or not with this value, so the link would lack a protection that it asks for; \
                 remove it, and use sslmode (for MySQL, ssl-mode) and ca-file"
            ),
            TlsConfigProblem::NothingSupported { found, supported } => {
                write!(f, "found '{found}', none of which is supported; supported: {supported}")
            }
        }
    }
}

impl std::error::Error for TlsConfigError {}
