//! TLS with rustls, using ring for cryptography.

use crate::error::Error;
use crate::options::Options;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{AlertDescription, CertificateError, ClientConfig, Error as TlsError, RootCertStore};

/// Continues a sentence about a certificate.
const UNSUPPORTED: &str = "is of a kind that this client does not accept, such as X.509 version 1 or that of a CA; issue \
    one with `openssl x509 -req -in REQUEST -CA CA_CERT -CAkey CA_KEY -days 365 -extfile EXTENSIONS -out NEW`, where \
    EXTENSIONS has the line subjectAltName=DNS:HOST";

pub(super) type Stream = tokio_rustls::client::TlsStream<TcpStream>;

#[derive(Clone)]
pub(super) struct Tls(TlsConnector);

impl Tls {
    /// Trusts the certificates in the file `ca`, or those that the system trusts.
    pub(super) fn new(options: &Options) -> Result<Self, Error> {
        let ca = options.ca.as_deref();
        let config_error = |message: String| Error::Config(message);
        let mut roots = RootCertStore::empty();
        if let Some(file) = ca {
            roots.add_parsable_certificates(read_certificates(file)?);
        } else {
            let system = rustls_native_certs::load_native_certs();
            roots.add_parsable_certificates(system.certs);
            if let Some(error) = system.errors.first().filter(|_| roots.is_empty()) {
                return Err(config_error(format!(
                    "cannot read the system's CA certificates: {error}; specify a file with the `ca` option"
                )));
            }
        }
        if roots.is_empty() {
            let source = ca.unwrap_or("the system's store");
            return Err(config_error(format!(
                "{source} contains no usable CA certificate; specify a file with the `ca` option"
            )));
        }
        #[expect(deprecated, reason = "the default provider of rustls needs more than a C compiler to build")]
        let provider = ring::default_provider();
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| config_error(error.to_string()))?
            .with_root_certificates(roots);
        let config = match (&options.cert, &options.key) {
            (Some(cert), Some(key)) => {
                let private = PrivateKeyDer::from_pem_slice(&read_text(key)?).map_err(|_| {
                    config_error(format!(
                        "{key} contains no unencrypted private key in PEM format; write one with \
                         `openssl pkey -in {key} -out NEW`"
                    ))
                })?;
                builder.with_client_auth_cert(read_certificates(cert)?, private).map_err(|error| {
                    config_error(match error {
                        TlsError::InvalidCertificate(_) => format!("the certificate in {cert} {UNSUPPORTED}"),
                        TlsError::General(_) => {
                            format!(
                                "the key in {key} is not supported; use RSA up to 4096 bits, P-256, P-384 or Ed25519"
                            )
                        }
                        _ => format!("{cert} and {key} are not a certificate and its key"),
                    })
                })?
            }
            _ => builder.with_no_client_auth(),
        };
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }

    pub(super) async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        self.0.connect(name, stream).await.map_err(explained)
    }
}

/// Replaces the texts of rustls, most of which are the names of its variants.
pub(super) fn explained(error: io::Error) -> io::Error {
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<TlsError>()) else { return error };
    let text = match cause {
        TlsError::InvalidCertificate(problem) => {
            let problem = match problem {
                CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                    "is not signed by a trusted CA; specify its CA with the `ca` option"
                }
                CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired",
                CertificateError::NotValidYetContext { .. } => "is not valid yet; check the clocks",
                CertificateError::NotValidForNameContext { .. } => "does not have this host in its subjectAltName",
                CertificateError::InvalidPurposeContext { .. } => "lacks the extended key usage serverAuth",
                _ => UNSUPPORTED,
            };
            format!("the server's certificate {problem}")
        }
        TlsError::AlertReceived(AlertDescription::CertificateRequired) => {
            "the server demands a client certificate; specify one with the `cert` and `key` options".to_owned()
        }
        TlsError::AlertReceived(alert) => format!(
            "the server has refused the connection with TLS alert number {}; check the `cert` option and the server's log",
            u8::from(*alert)
        ),
        _ => "the TLS protocol has failed; check that this is the server's TLS port".to_owned(),
    };
    io::Error::new(error.kind(), text)
}

/// The content of a PEM file, without the byte order marks of files that were joined.
fn read_text(file: &str) -> Result<Vec<u8>, Error> {
    let bytes = std::fs::read(file).map_err(|error| Error::Config(format!("cannot read {file}: {error}")))?;
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    Ok(text.replace('\u{feff}', "").into_bytes())
}

fn read_certificates(file: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let text = read_text(file)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    certificates.ok().filter(|found| !found.is_empty()).ok_or_else(|| {
        Error::Config(format!(
            "cannot read the certificates in {file}; convert it to plain PEM with `openssl x509 -in {file} -out NEW`"
        ))
    })
}
