//! The certificate that one end of a connection presents, and the key with which it signs handshakes.

use crate::algorithms::P521_BYTES;
use crate::asn1::{self, BIT_STRING, INTEGER, OCTET_STRING, SEQUENCE};
use crate::authorities::Authorities;
use crate::certificate::CertificateFacts;
use crate::error::{TlsConfigError, TlsConfigProblem};
use crate::fields::Fields;
use crate::pem::PemFile;
use crate::private_key;
use p521::ecdsa::signature::Signer as _;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use std::fmt;
use std::sync::Arc;

/// A certificate with those of its authorities, and its private key.
#[derive(Clone)]
pub struct Identity(CertifiedKey);

impl Identity {
    /// Checks that two files fit together. Each comes with the setting that names it.
    pub fn new(
        (setting, file): (&'static str, &PemFile),
        (key_setting, key_file): (&'static str, &PemFile),
        password: &str,
    ) -> Result<Identity, TlsConfigError> {
        let certificates = file.certificates().map_err(|problem| problem.of(setting))?;
        let certificates: Vec<CertificateDer<'static>> = certificates.into_iter().map(|it| it.der).collect();
        let own = certificates.first().and_then(|own| Fields::read(own));
        let own = own.ok_or_else(|| TlsConfigProblem::Damaged(file.path.clone(), "certificate").of(setting))?;
        let encoded = private_key::read(key_file, password).map_err(|problem| problem.of(key_setting))?;
        let Some(key) = any_supported_type(&encoded).ok().or_else(|| elliptic_key(&encoded, &own)) else {
            let problem =
                TlsConfigProblem::UnsupportedKey { path: key_file.path.clone(), rsa_bits: rsa_bits(&encoded) };
            return Err(problem.of(key_setting));
        };
        if key.public_key().is_none_or(|public| *public != *own.key_info.encoded) {
            let problem = TlsConfigProblem::KeyMismatch { key: key_file.path.clone(), certificate: file.path.clone() };
            return Err(problem.of(key_setting));
        }
        Ok(Identity(CertifiedKey::new(certificates, key)))
    }

    /// Adds the intermediate CAs among the trusted ones to a certificate that comes alone, as OpenSSL does. Peers that
    /// know only the root need them.
    pub fn completed_from(mut self, authorities: &Authorities) -> Identity {
        if let [alone] = self.0.cert.as_slice() {
            let intermediates = authorities.intermediates_above(alone);
            self.0.cert.extend(intermediates);
        }
        self
    }

    pub fn facts(&self) -> Option<CertificateFacts> {
        CertificateFacts::read(self.0.cert.first()?)
    }

    /// Presents this identity to every peer.
    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(self.0.clone()))
    }
}

/// The key in the format of its algorithm, without the wrapper of PKCS #8.
fn unwrapped<'a>(key: &'a PrivateKeyDer<'_>) -> Option<&'a [u8]> {
    match key {
        PrivateKeyDer::Pkcs8(_) => Some(asn1::sequence(key.secret_der())?.get(2)?.content),
        _ => Some(key.secret_der()),
    }
}

/// The size of an RSA key. `None` for other kinds.
fn rsa_bits(key: &PrivateKeyDer<'_>) -> Option<usize> {
    if matches!(key, PrivateKeyDer::Pkcs8(_))
        && *asn1::sequence(key.secret_der())?.get(1)?.content != *alg_id::RSA_ENCRYPTION
    {
        return None;
    }
    let modulus = *asn1::sequence(unwrapped(key)?)?.get(1).filter(|it| it.tag == INTEGER)?;
    Some(modulus.content.iter().skip_while(|byte| **byte == 0).count() * 8)
}

/// Loads the ECDSA keys that ring does not: those on P-521, and those whose file omits the public key, as Java's do.
fn elliptic_key(key: &PrivateKeyDer<'_>, certificate: &Fields<'_>) -> Option<Arc<dyn SigningKey>> {
    let secret = *asn1::sequence(unwrapped(key)?)?.get(1).filter(|it| it.tag == OCTET_STRING)?;
    // Some programs omit a leading zero.
    if (P521_BYTES - 1..=P521_BYTES).contains(&secret.content.len()) {
        return Some(Arc::new(P521Key(p521::ecdsa::SigningKey::from_slice(secret.content).ok()?)));
    }
    let key_info = certificate.key_info.children()?;
    let &[algorithm, public] = key_info.as_slice() else { return None };
    let is_on_known_curve = [alg_id::ECDSA_P256, alg_id::ECDSA_P384].iter().any(|curve| **curve == *algorithm.content);
    if !is_on_known_curve || public.tag != BIT_STRING {
        return None;
    }
    // The format of RFC 5915. ring checks that both keys belong together.
    let version = asn1::encode(INTEGER, &[&[1]]);
    let pair = asn1::encode(SEQUENCE, &[&version, secret.encoded, &asn1::encode(asn1::field(1), &[public.encoded])]);
    any_supported_type(&PrivateKeyDer::Sec1(pair.into())).ok()
}

#[derive(Clone)]
struct P521Key(p521::ecdsa::SigningKey);

impl fmt::Debug for P521Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("P521Key").finish_non_exhaustive()
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        if offered.contains(&self.scheme()) { Some(Box::new(self.clone())) } else { None }
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = p521::ecdsa::VerifyingKey::from(&self.0).to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signed: Result<p521::ecdsa::Signature, _> = self.0.try_sign(message);
        let signature = signed.map_err(|_| Error::General("the handshake cannot be signed".to_owned()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
