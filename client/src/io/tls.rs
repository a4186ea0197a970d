//! TLS with rustls, using ring for cryptography.

use crate::error::Error;
use crate::options::Options;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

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
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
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
                let private = PrivateKeyDer::from_pem_file(key).map_err(|error| {
                    config_error(format!("cannot read an unencrypted private key from {key}: {error}"))
                })?;
                builder.with_client_auth_cert(read_certificates(cert)?, private).map_err(|error| {
                    config_error(format!("{cert} and {key} are not a certificate and its key: {error}"))
                })?
            }
            _ => builder.with_no_client_auth(),
        };
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }

    pub(super) async fn connect(&self, host: &str, stream: TcpStream) -> std::io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
        self.0.connect(name, stream).await
    }
}

fn read_certificates(file: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let certificates = CertificateDer::pem_file_iter(file).and_then(Iterator::collect);
    certificates.map_err(|error| Error::Config(format!("cannot read the certificates in {file}: {error}")))
}
