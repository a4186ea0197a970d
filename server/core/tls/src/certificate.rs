//! The fields of a certificate that the node needs: its expiry and its subject.

use crate::algorithms;
use crate::fields::{Fields, URI};
use crate::names::{self, COMMON_NAME};
use rustls::pki_types::CertificateDer;
use std::time::Duration;

/// The facts of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFacts {
    /// In hexadecimal digits.
    pub serial: String,
    /// Since 1970.
    pub expires: Duration,
    /// The common name of the subject. `None` if there is none.
    pub common_name: Option<String>,
    /// The URIs among the alternative names of the subject.
    pub uris: Vec<String>,
}

impl CertificateFacts {
    /// `None` if the bytes are not a certificate.
    pub fn read(der: &CertificateDer<'_>) -> Option<CertificateFacts> {
        let certificate = Fields::read(der)?;
        // As in Redis, only the first one can name a user.
        let common_name = names::values(certificate.subject, COMMON_NAME).unwrap_or_default().into_iter().next();
        let mut uris = Vec::new();
        for name in certificate.alternative_names().unwrap_or_default() {
            if name.tag == URI && name.content.is_ascii() {
                uris.push(String::from_utf8_lossy(name.content).into_owned());
            }
        }
        // A leading zero only says that the number is positive.
        let digits = match certificate.serial.content {
            [0, rest @ ..] if !rest.is_empty() => rest,
            all => all,
        };
        let serial = digits.iter().map(|byte| format!("{byte:02X}")).collect();
        let (_, end) = certificate.period()?;
        Some(CertificateFacts { serial, expires: Duration::from_secs(end.as_secs()), common_name, uris })
    }
}

/// The value `tls-server-end-point` of RFC 5929. `None` if the bytes are not a certificate.
pub fn channel_binding_hash(der: &CertificateDer<'_>) -> Option<Vec<u8>> {
    Some(algorithms::fingerprint(&Fields::read(der)?))
}
