//! Errors of handshakes in words for operators. Most texts of rustls and webpki are the names of their variants.

use larder_base::calendar::UtcTime;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, PeerIncompatible};
use std::io;

const MALFORMED: &str = "is malformed; inspect it with `openssl x509 -noout -text -in FILE`";

const UNSUPPORTED_SIGNATURE: &str = "or that of an intermediate CA is signed with an unsafe or unsupported algorithm, \
    such as SHA-1; sign it again with \
    `openssl x509 -req -in REQUEST -copy_extensions copy -CA CA_CERT -CAkey CA_KEY -sha256 -days 365 -out NEW`";

const UNSUPPORTED_KEY: &str =
    "or its CA has an unsupported kind of key; use RSA, Ed25519, or ECDSA with P-256 or P-384";

/// For the drivers of other libraries, which check certificates themselves.
const REISSUE: &str = "which this kind of connection does not accept; issue one with \
    `openssl x509 -req -in REQUEST -CA CA_CERT -CAkey CA_KEY -days 365 -extfile EXTENSIONS -out NEW`, where EXTENSIONS \
    has the line subjectAltName=DNS:HOST";

/// Says what has happened and, where the cause is known, what to do.
pub fn in_words(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => return format!("the peer's certificate {}", certificate(error)),
        Error::AlertReceived(description) => return alert(*description),
        Error::General(text) => return text.clone(),
        Error::NoCertificatesPresented => "the peer sent no certificates; it needs one from a trusted CA",
        Error::PeerIncompatible(reason) => incompatibility(reason),
        Error::InvalidMessage(_) | Error::PeerSentOversizedRecord => {
            "the peer's data is not TLS; check that both sides use TLS on this port"
        }
        Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } | Error::PeerMisbehaved(_) => {
            "the peer has sent a message that TLS does not allow here"
        }
        Error::DecryptError => "a message of the peer cannot be decrypted",
        Error::EncryptError => "nothing more can be sent on this connection",
        Error::HandshakeNotComplete => "the handshake is not complete",
        Error::InconsistentKeys(_) => "the private key belongs to another certificate",
        Error::FailedToGetRandomBytes => "the system provides no randomness",
        Error::FailedToGetCurrentTime => "the system's clock cannot be read",
        _ => "the TLS protocol has failed",
    };
    text.to_owned()
}

/// The same for an error of a stream. `None` if TLS is not its cause.
pub fn io_in_words(error: &io::Error) -> Option<String> {
    error.get_ref()?.downcast_ref::<Error>().map(in_words)
}

/// Continues "the peer's certificate".
fn certificate(error: &CertificateError) -> String {
    let date = |time: &UnixTime| UtcTime::from_unix(time.as_secs());
    let text = match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            return format!("or that of a CA has expired at {}; renew it", date(not_after));
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            return format!(
                "or that of a CA is not valid before {}; check the clocks of both machines",
                date(not_before)
            );
        }
        CertificateError::NotValidForNameContext { expected, .. } => {
            return format!(
                "is not valid for the host {}; connect by one of the names that \
                 `openssl x509 -noout -subject -ext subjectAltName -in FILE` shows",
                expected.to_str()
            );
        }
        CertificateError::NotValidForName => "is not valid for this host",
        CertificateError::Expired | CertificateError::NotValidYet => "has expired or is not valid yet; renew it",
        CertificateError::UnknownIssuer => {
            "is not signed by a trusted CA; the CA file needs the self-signed root, and intermediate certificates \
             must be there or come from the peer"
        }
        CertificateError::BadSignature => {
            "comes with a signature that does not verify: the trusted CA of that name has another key, an RSA key has \
             fewer than 2048 bits, or the peer lacks the private key"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "or that of a CA is not meant for this use; it needs the key usage digitalSignature, and the extended key \
             usage serverAuth for a server or clientAuth for a client"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => UNSUPPORTED_SIGNATURE,
        CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => UNSUPPORTED_KEY,
        CertificateError::Other(other) => return path_problem(other.0.downcast_ref::<webpki::Error>()),
        _ => MALFORMED,
    };
    text.to_owned()
}

/// The same for the errors that rustls passes on from webpki.
fn path_problem(error: Option<&webpki::Error>) -> String {
    let text = match error {
        Some(webpki::Error::UnsupportedCertVersion) => return format!("has X.509 version 1, {REISSUE}"),
        Some(webpki::Error::CaUsedAsEndEntity) => return format!("is that of a CA, {REISSUE}"),
        Some(webpki::Error::UnsupportedSignatureAlgorithmContext(_)) => UNSUPPORTED_SIGNATURE,
        Some(webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)) => UNSUPPORTED_KEY,
        Some(webpki::Error::EndEntityUsedAsCa) => {
            "is signed by a certificate that is not a CA; an issuer needs basicConstraints=CA:TRUE and the key usage \
             keyCertSign"
        }
        Some(webpki::Error::PathLenConstraintViolated | webpki::Error::MaximumPathDepthExceeded) => {
            "has more intermediate CAs than are allowed; have a higher CA sign it"
        }
        Some(webpki::Error::CertDistrusted) => {
            "has a publicly distrusted CA, or a key or signature that is too weak for @SECLEVEL in tls-ciphers"
        }
        Some(webpki::Error::NameConstraintViolation) => "has a name that the name constraints of its CA do not allow",
        Some(webpki::Error::UnsupportedCriticalExtension) => {
            "or that of a CA has an unknown critical extension; find it with \
             `openssl x509 -noout -text -in FILE`, and issue the certificate without it"
        }
        _ => MALFORMED,
    };
    text.to_owned()
}

fn incompatibility(reason: &PeerIncompatible) -> &'static str {
    match reason {
        PeerIncompatible::NoCipherSuitesInCommon => {
            "both sides have no cipher in common that suits the key; check tls-ciphers and tls-ciphersuites"
        }
        PeerIncompatible::NoSignatureSchemesInCommon
        | PeerIncompatible::NoCertificateRequestSignatureSchemesInCommon => {
            "both sides have no signature algorithm in common; use a key of the kind RSA or P-256"
        }
        PeerIncompatible::NoKxGroupsInCommon => "the peer offers none of the curves X25519, P-256 and P-384",
        PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
        | PeerIncompatible::SignatureAlgorithmsExtensionRequired
        | PeerIncompatible::SupportedVersionsExtensionRequired
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled => {
            "both sides have no version of TLS in common; the peer needs 1.2 or 1.3, as tls-protocols allows"
        }
        _ => "the peer lacks a required feature of TLS; update its TLS library",
    }
}

fn alert(description: AlertDescription) -> String {
    let text = match description {
        AlertDescription::CertificateRequired | AlertDescription::NoCertificate => {
            "the peer demands a client certificate"
        }
        AlertDescription::UnknownCA => {
            "the peer does not trust the CA of our certificate; add it to the peer's CA file"
        }
        AlertDescription::CertificateExpired => "the peer says that our certificate has expired; renew it",
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateUnknown
        | AlertDescription::AccessDenied
        | AlertDescription::DecryptError => "the peer has refused our certificate; its log may say why",
        AlertDescription::ProtocolVersion => "the peer has no version of TLS in common with us; check tls-protocols",
        AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => {
            "the peer has no cipher or algorithm in common with us, or demands a client certificate"
        }
        AlertDescription::UnrecognisedName => "the peer does not serve this host name",
        other => return format!("the peer has ended the connection with TLS alert number {}", u8::from(other)),
    };
    text.to_owned()
}
