//! Files of certificates and keys in the PEM format (RFC 7468), with the additions of OpenSSL.

use crate::asn1::{self, Element, SEQUENCE};
use crate::error::TlsConfigProblem;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use larder_base::text_file;
use rustls::pki_types::CertificateDer;
use std::path::{Path, PathBuf};

const CERTIFICATE: &str = "CERTIFICATE";

/// The labels that only OpenSSL knows for certificates. The first has trust settings after the certificate.
const OTHER_CERTIFICATES: [&str; 2] = ["TRUSTED CERTIFICATE", "X509 CERTIFICATE"];

/// The common start of `id-kp-serverAuth` and `id-kp-clientAuth`.
const KEY_PURPOSE: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3];

/// `anyExtendedKeyUsage`.
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 37, 0];

/// The end of a connection that a certificate stands for. The numbers end the identifiers of these purposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Server = 1,
    Client = 2,
}

impl Purpose {
    pub(crate) fn has_id(self, id: &[u8]) -> bool {
        id.split_last() == Some((&(self as u8), KEY_PURPOSE))
    }

    pub(crate) fn usage(self) -> webpki::KeyUsage {
        match self {
            Purpose::Server => webpki::KeyUsage::server_auth(),
            Purpose::Client => webpki::KeyUsage::client_auth(),
        }
    }
}

/// How far a certificate of a CA file is trusted for one purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// The default. Any other certificate needs a root above it.
    IfRoot,
    /// By `openssl x509 -addtrust`.
    Explicit,
    /// By `-addreject`, or by `-addtrust` for other purposes only.
    Rejected,
}

/// The blocks of a file. Text between them is ignored.
pub struct PemFile {
    pub(crate) path: PathBuf,
    pub(crate) blocks: Vec<PemBlock>,
}

/// The lines from `BEGIN` to `END`.
#[derive(Default)]
pub(crate) struct PemBlock {
    pub(crate) label: String,
    /// The header `DEK-Info` of a key in OpenSSL's traditional encryption.
    pub(crate) encryption: Option<String>,
    base64: String,
    is_complete: bool,
}

/// A certificate of a file.
#[derive(Debug)]
pub(crate) struct PemCertificate {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) for_servers: Trust,
    pub(crate) for_clients: Trust,
}

impl PemBlock {
    /// The decoded content. `None` if the block is damaged.
    pub(crate) fn bytes(&self) -> Option<Vec<u8>> {
        STANDARD.decode(&self.base64).ok().filter(|_| self.is_complete)
    }

    fn is_certificate(&self) -> bool {
        self.label == CERTIFICATE || OTHER_CERTIFICATES.contains(&self.label.as_str())
    }

    fn certificate(&self) -> Option<PemCertificate> {
        let bytes = self.bytes()?;
        let parts = asn1::elements(&bytes)?;
        let settings = parts.get(1).map_or(Some(Vec::new()), |settings| settings.children())?;
        let list = |tag: u8| settings.iter().find(|list| list.tag == tag).copied();
        let trust = |purpose: Purpose| match list(SEQUENCE) {
            _ if list(asn1::field(0)).is_some_and(|rejected| has_purpose(rejected, purpose)) => Trust::Rejected,
            Some(trusted) if has_purpose(trusted, purpose) => Trust::Explicit,
            Some(_) => Trust::Rejected,
            None => Trust::IfRoot,
        };
        let der = parts.first()?.encoded.to_vec().into();
        Some(PemCertificate { der, for_servers: trust(Purpose::Server), for_clients: trust(Purpose::Client) })
    }
}

fn has_purpose(list: Element<'_>, purpose: Purpose) -> bool {
    list.children().unwrap_or_default().iter().any(|id| id.content == ANY_PURPOSE || purpose.has_id(id.content))
}

fn blocks(text: &[u8]) -> Vec<PemBlock> {
    let mut blocks: Vec<PemBlock> = Vec::new();
    for line in String::from_utf8_lossy(text).lines() {
        if let Some(label) = line.strip_prefix("-----BEGIN ") {
            blocks.push(PemBlock { label: label.trim_end().trim_end_matches('-').to_owned(), ..PemBlock::default() });
        } else if let Some(block) = blocks.last_mut().filter(|block| !block.is_complete) {
            match line.split_once(':') {
                Some(("DEK-Info", value)) => block.encryption = Some(value.trim().to_owned()),
                Some(_) => {}
                None if line.starts_with("-----END ") => block.is_complete = true,
                None => block.base64.extend(line.split_whitespace()),
            }
        }
    }
    blocks
}

impl PemFile {
    /// Reads a file.
    ///
    /// # Errors
    ///
    /// If it cannot be read, or is binary.
    pub fn read(path: &Path) -> Result<PemFile, TlsConfigProblem> {
        let bytes = text_file::read_raw(path).map_err(|error| TlsConfigProblem::Unreadable(path.to_owned(), error))?;
        PemFile::parse(path, &bytes)
    }

    /// Reads the content of a file. Errors call it `path`.
    ///
    /// # Errors
    ///
    /// If it is binary.
    pub fn parse(path: &Path, bytes: &[u8]) -> Result<PemFile, TlsConfigProblem> {
        let undecoded = blocks(bytes);
        let found = match text_file::decode_bytes(bytes) {
            Ok(text) => blocks(&text),
            Err(_) if undecoded.is_empty() => return Err(TlsConfigProblem::Binary(path.to_owned())),
            // Some programs end their output with a NUL byte.
            Err(_) => undecoded,
        };
        Ok(PemFile { path: path.to_owned(), blocks: found })
    }

    /// The certificates in their order. There is at least one.
    pub(crate) fn certificates(&self) -> Result<Vec<PemCertificate>, TlsConfigProblem> {
        let blocks = self.blocks.iter().filter(|block| block.is_certificate());
        match blocks.map(PemBlock::certificate).collect::<Option<Vec<_>>>() {
            None => Err(TlsConfigProblem::Damaged(self.path.clone(), "certificate")),
            Some(found) if found.is_empty() => Err(TlsConfigProblem::Nothing(self.path.clone(), "certificate")),
            Some(found) => Ok(found),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An empty sequence in the place of a certificate.
    const BLOCK: &str = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";

    fn count(bytes: &[u8]) -> Result<usize, TlsConfigProblem> {
        Ok(PemFile::parse(Path::new("a.crt"), bytes)?.certificates()?.len())
    }

    #[test]
    fn the_encoding_of_a_file_does_not_matter() {
        let twice = format!("\u{feff}{BLOCK}subject=CN: a\n\u{feff}{BLOCK}\n\n");
        for end in ["\n", "\r\n", "\r", " \n"] {
            assert_eq!(count(twice.replace('\n', end).as_bytes()).unwrap(), 2, "{end:?}");
        }
        assert_eq!(count(&twice.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap(), 2);
        assert_eq!(count(format!("{BLOCK}\0").as_bytes()).unwrap(), 1);
    }

    #[test]
    fn broken_files_are_told_apart() {
        assert!(matches!(count(&BLOCK.as_bytes()[..33]), Err(TlsConfigProblem::Damaged(..))));
        assert!(matches!(count(format!("# {BLOCK}").as_bytes()), Err(TlsConfigProblem::Nothing(..))));
        assert!(matches!(count(b"\x30\x00"), Err(TlsConfigProblem::Binary(_))));
    }
}
