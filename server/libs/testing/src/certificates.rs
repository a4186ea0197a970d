//! Throwaway certificates for TLS tests.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType, date_time_ymd};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// An authority whose certificate is in a folder, as `NAME.crt`.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    folder: PathBuf,
    /// The CA certificate file.
    pub certificate: PathBuf,
}

/// The files of a certificate and its private key.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl Authority {
    /// Creates an authority and, if needed, the folder.
    pub fn new(folder: &Path, name: &str) -> Authority {
        fs::create_dir_all(folder).expect("a folder can be created");
        let key = KeyPair::generate().expect("the system has randomness");
        let mut params = params(name, 365);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = folder.join(format!("{name}.crt"));
        let text = params.self_signed(&key).expect("the parameters are valid").pem();
        fs::write(&certificate, text).expect("a file can be written");
        Authority { issuer: Issuer::new(params, key), folder: folder.to_owned(), certificate }
    }

    /// Issues a certificate for localhost that expires after some days, and writes `NAME.crt` and `NAME.key`. It also
    /// has the URI `spiffe://test/NAME`.
    pub fn issue(&self, name: &str, days: u32) -> CertificateFiles {
        let key = KeyPair::generate().expect("the system has randomness");
        let certificate = params(name, days).signed_by(&key, &self.issuer).expect("the parameters are valid");
        let file = |ending: &str, text: String| {
            let path = self.folder.join(format!("{name}.{ending}"));
            fs::write(&path, text).expect("a file can be written");
            path
        };
        CertificateFiles { certificate: file("crt", certificate.pem()), key: file("key", key.serialize_pem()) }
    }
}

fn params(name: &str, days: u32) -> CertificateParams {
    let names = ["localhost".to_owned(), "127.0.0.1".to_owned()];
    let mut params = CertificateParams::new(names).expect("the names are valid");
    params.distinguished_name.push(DnType::CommonName, name);
    let uri = format!("spiffe://test/{name}").try_into().expect("the name is ASCII");
    params.subject_alt_names.push(SanType::URI(uri));
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("it is later than 1970");
    params.not_before = date_time_ymd(1970, 1, 1) + (now - DAY);
    params.not_after = date_time_ymd(1970, 1, 1) + (now + DAY * days);
    params
}
