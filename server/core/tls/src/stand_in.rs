//! The exception for certificates that OpenSSL accepts and the public web does not allow. [`is_needed`] lists them.
//!
//! For such a path, webpki gets a *stand-in* for each certificate: a copy in version 3, with names in canonical form, and
//! without the extensions that `path_rules` checks on the original.
//!
//! The issuer has not signed that copy. In the place of its signature, a stand-in therefore has the whole original, and
//! [`OriginalSignature`] verifies the original's signature. This is sound because webpki never gets these algorithms
//! together with anything but stand-ins, whose fields [`stand_in`] has copied from the original inside them.

use crate::algorithms;
use crate::asn1::{self, BIT_STRING, INTEGER, SEQUENCE};
use crate::fields::{BASIC_CONSTRAINTS, EXTENDED_KEY_USAGE, Fields, SUBJECT_ALT_NAME};
use crate::name_constraints::NameConstraints;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};
use webpki::EndEntityCert;

/// The signature algorithm of stand-ins: a NULL, which no real one is.
const STAND_IN_ALGORITHM: &[u8] = &[5, 0];

/// The start of 1970, as a `UTCTime`. webpki reads no earlier date.
const UNIX_EPOCH: &[u8] = b"\x17\x0d700101000000Z";

/// The start of 1973 in Unix time. [`Fields::period`] puts earlier years before it.
const EARLY_SECONDS: u64 = 94_694_400;

/// The algorithms that go with stand-ins.
pub static ORIGINAL_SIGNATURES: &[&dyn SignatureVerificationAlgorithm] = &[
    &OriginalSignature(alg_id::ECDSA_P256),
    &OriginalSignature(alg_id::RSA_ENCRYPTION),
    &OriginalSignature(alg_id::ECDSA_P384),
    &OriginalSignature(alg_id::ECDSA_P521),
    &OriginalSignature(alg_id::ED25519),
    &OriginalSignature(algorithms::RSA_PSS_KEY),
];

/// Verifies the original in a stand-in, for issuers whose key has this algorithm.
#[derive(Debug)]
struct OriginalSignature(AlgorithmIdentifier);

impl SignatureVerificationAlgorithm for OriginalSignature {
    fn verify_signature(&self, key: &[u8], _: &[u8], original: &[u8]) -> Result<(), InvalidSignature> {
        let original = Fields::read(original).ok_or(InvalidSignature)?;
        if algorithms::is_signed_by(&original, &self.0, key) { Ok(()) } else { Err(InvalidSignature) }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        AlgorithmIdentifier::from_slice(STAND_IN_ALGORITHM)
    }
}

/// Whether a path, from the peer upwards, has one of the forms for which the exception exists.
pub fn is_needed(path: &[&Fields<'_>]) -> bool {
    path.first().is_some_and(|peer| peer.is_ca())
        || path.windows(2).any(|pair| pair[0].issuer.content != pair[1].subject.content)
        || path.iter().any(|certificate| {
            !is_readable(certificate)
                || starts_early(certificate)
                || algorithms::has_rare_signature(certificate)
                || NameConstraints::of(certificate).is_some_and(|constraints| constraints.has_other_kinds())
        })
}

fn starts_early(certificate: &Fields<'_>) -> bool {
    certificate.period().is_some_and(|(start, _)| start.as_secs() < EARLY_SECONDS)
}

/// webpki reads neither version 1, nor unique identifiers, nor critical policies and Netscape types.
fn is_readable(certificate: &Fields<'_>) -> bool {
    EndEntityCert::try_from(&CertificateDer::from(certificate.encoded)).is_ok()
}

/// A certificate from which rustls can take a peer's key and names: the original, if possible.
pub fn readable<'a>(peer: &Fields<'a>) -> CertificateDer<'a> {
    if is_readable(peer) { peer.encoded.into() } else { stand_in(peer, false) }
}

/// The stand-in of a certificate. That of a peer has no basic constraints, since webpki refuses a CA in this role.
pub fn stand_in(original: &Fields<'_>, is_issuer: bool) -> CertificateDer<'static> {
    let ids = [EXTENDED_KEY_USAGE, if is_issuer { BASIC_CONSTRAINTS } else { SUBJECT_ALT_NAME }];
    let kept: Vec<&[u8]> = original.extensions.iter().filter(|it| ids.contains(&it.id)).map(|it| it.encoded).collect();
    // With the original's algorithm, webpki reports that as unsupported.
    let algorithm = if algorithms::is_supported(original) { STAND_IN_ALGORITHM } else { original.algorithm };
    let algorithm = asn1::encode(SEQUENCE, &[algorithm]);
    let version_3 = asn1::encode(asn1::field(0), &[&asn1::encode(INTEGER, &[&[2]])]);
    let extensions = asn1::encode(asn1::field(3), &[&asn1::encode(SEQUENCE, &kept)]);
    let issuer = asn1::encode(SEQUENCE, &[&original.issuer_name]);
    let subject = asn1::encode(SEQUENCE, &[&original.subject_name]);
    let validity = match original.validity.children().as_deref() {
        Some([_, end]) if starts_early(original) => asn1::encode(SEQUENCE, &[UNIX_EPOCH, end.encoded]),
        _ => original.validity.encoded.to_vec(),
    };
    let fields: [&[u8]; 8] = [
        &version_3,
        original.serial.encoded,
        &algorithm,
        &issuer,
        &validity,
        &subject,
        original.key_info.encoded,
        &extensions,
    ];
    let signature = asn1::encode(BIT_STRING, &[&[0], original.encoded]);
    asn1::encode(SEQUENCE, &[&asn1::encode(SEQUENCE, &fields), &algorithm, &signature]).into()
}
