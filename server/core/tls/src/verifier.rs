//! What a handshake demands of the peer. In every case, the peer proves that it has the key of its certificate.

use crate::algorithms::SUPPORTED;
use crate::authorities::Authorities;
use crate::chain::{self, Host};
use crate::odd_server_names::restored;
use crate::pem::Purpose;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;

/// How much of a server's certificate is checked.
#[derive(Debug)]
pub enum ServerCheck {
    /// Any certificate is accepted.
    Nothing,
    /// A trusted CA has signed it, whatever its names are. As in Redis, this alone decides which peers are nodes, since
    /// they are often known by addresses that their certificates do not contain.
    Authority(Arc<Authorities>),
    /// It also has the name of the host.
    AuthorityAndHost(Arc<Authorities>),
    /// The same by the rules of `psql`, for which an address may also be the common name.
    AuthorityAndDatabaseHost(Arc<Authorities>),
}

impl ServerCertVerifier for ServerCheck {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (authorities, host) = match self {
            ServerCheck::Nothing => return Ok(ServerCertVerified::assertion()),
            ServerCheck::Authority(authorities) => (authorities, None),
            ServerCheck::AuthorityAndHost(authorities) => (authorities, Some(Host { name: host, is_postgres: false })),
            ServerCheck::AuthorityAndDatabaseHost(authorities) => {
                (authorities, Some(Host { name: host, is_postgres: true }))
            }
        };
        chain::verify(authorities, certificate, intermediates, Purpose::Server, host, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &chain::key_holder(certificate)?, signature, &SUPPORTED)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &chain::key_holder(certificate)?, signature, &SUPPORTED)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SUPPORTED.supported_schemes()
    }
}

/// Accepts clients whose certificate a trusted CA has signed.
#[derive(Debug)]
pub(crate) struct ClientCheck {
    authorities: Arc<Authorities>,
    subjects: Vec<DistinguishedName>,
    /// Whether clients without a certificate are refused.
    is_mandatory: bool,
}

impl ClientCheck {
    pub(crate) fn new(authorities: &Arc<Authorities>, is_mandatory: bool) -> ClientCheck {
        ClientCheck { authorities: authorities.clone(), subjects: authorities.subjects(), is_mandatory }
    }
}

impl ClientCertVerifier for ClientCheck {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        chain::verify(&self.authorities, certificate, intermediates, Purpose::Client, None, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(&restored(message), &chain::key_holder(certificate)?, signature, &SUPPORTED)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &chain::key_holder(certificate)?, signature, &SUPPORTED)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SUPPORTED.supported_schemes()
    }
}
