//! The fields of a certificate that the node needs: its expiry and its subject.

use crate::algorithms;
use crate::fields::Fields;
use rustls::pki_types::CertificateDer;
use std::time::Duration;
use x509_cert::Certificate;
use x509_cert::der::{Decode, oid::ObjectIdentifier};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// The attribute for the name of a person or a machine.
const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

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
        let certificate = Certificate::from_der(der).ok()?.tbs_certificate;
        let mut names = certificate.subject.0.iter().flat_map(|name| name.0.iter());
        // As in Redis, only the first one can name a user.
        let common_name = names.find(|name| name.oid == COMMON_NAME);
        let common_name = common_name.and_then(|name| String::from_utf8(name.value.value().to_vec()).ok());
        let other_names = certificate.get::<SubjectAltName>().ok().flatten().into_iter().flat_map(|(_, names)| names.0);
        let uris = other_names.filter_map(|name| match name {
            GeneralName::UniformResourceIdentifier(uri) => Some(uri.as_str().to_owned()),
            _ => None,
        });
        let serial = certificate.serial_number.as_bytes().iter().map(|byte| format!("{byte:02X}")).collect();
        Some(CertificateFacts {
            serial,
            expires: certificate.validity.not_after.to_unix_duration(),
            common_name,
            uris: uris.collect(),
        })
    }
}

/// The value `tls-server-end-point` of RFC 5929. `None` if the bytes are not a certificate.
pub fn channel_binding_hash(der: &CertificateDer<'_>) -> Option<Vec<u8>> {
    Some(algorithms::fingerprint(&Fields::read(der)?))
}
