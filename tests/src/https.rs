//! TLS for the HTTP servers that tests run, such as origins and collectors.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

/// The server's side of TLS, without client certificates.
#[derive(Clone)]
pub struct HttpsAcceptor(Arc<ServerConfig>);

impl HttpsAcceptor {
    /// Reads a certificate and its key from PEM files.
    pub fn new(certificate: &Path, key: &Path) -> HttpsAcceptor {
        let chain = vec![CertificateDer::from_pem_file(certificate).unwrap()];
        #[expect(deprecated, reason = "the default provider of rustls needs more than a C compiler to build")]
        let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        HttpsAcceptor(Arc::new(builder.with_single_cert(chain, PrivateKeyDer::from_pem_file(key).unwrap()).unwrap()))
    }

    /// Wraps a connection. The handshake happens at the first read.
    pub fn accept(self, stream: TcpStream) -> impl Read + Write {
        StreamOwned::new(ServerConnection::new(self.0).unwrap(), stream)
    }
}
