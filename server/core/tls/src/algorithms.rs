//! The signature algorithms that are verified: those of ring, and the common ones that it lacks.
//!
//! SHA-1, MD5 and RSA keys below 2048 bits are left out, since their signatures can be forged.

use crate::asn1::{self, Element, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE};
use crate::fields::{Fields, WITH_SHA3};
use p256::ecdsa::signature::hazmat::PrehashVerifier;
use rsa::{BoxedUint, Pkcs1v15Sign, Pss, PublicKey};
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use sha3::{Sha3_224, Sha3_256, Sha3_384, Sha3_512};
use webpki::ring;
use x509_cert::der::Decode;

/// `id-RSASSA-PSS` of RFC 4055, with its tag and length.
const PSS: &[u8] = &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];

/// `id-mgf1`, its mask generation function.
const MGF1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 8];

/// The common start of the identifiers of SHA-2 and SHA-3.
const SHA2: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];

/// The identifiers of signatures with SHA-224.
const RSA_WITH_SHA224: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 14];
const ECDSA_WITH_SHA224: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 1];

/// The algorithm of an RSA key that signs with PSS only.
pub const RSA_PSS_KEY: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(PSS);

const RSA_BITS_MIN: usize = 2048;
const RSA_BITS_MAX: usize = 8192;

/// The length of a number on the curve P-521.
pub const P521_BYTES: usize = 66;

static P256_SHA512: Ecdsa = Ecdsa(Curve::P256, HashFunction::Sha512);
static P384_SHA512: Ecdsa = Ecdsa(Curve::P384, HashFunction::Sha512);
static P521_SHA256: Ecdsa = Ecdsa(Curve::P521, HashFunction::Sha256);
static P521_SHA384: Ecdsa = Ecdsa(Curve::P521, HashFunction::Sha384);
static P521_SHA512: Ecdsa = Ecdsa(Curve::P521, HashFunction::Sha512);

/// The algorithms for certificates, apart from RSA-PSS, and those for handshakes in the order of preference. In TLS 1.3,
/// a scheme stands for the first algorithm of its list only.
pub static SUPPORTED: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[
        ring::ECDSA_P256_SHA256,
        ring::ECDSA_P256_SHA384,
        &P256_SHA512,
        ring::ECDSA_P384_SHA256,
        ring::ECDSA_P384_SHA384,
        &P384_SHA512,
        &P521_SHA256,
        &P521_SHA384,
        &P521_SHA512,
        ring::ED25519,
        ring::RSA_PKCS1_2048_8192_SHA256,
        ring::RSA_PKCS1_2048_8192_SHA384,
        ring::RSA_PKCS1_2048_8192_SHA512,
        ring::RSA_PKCS1_2048_8192_SHA256_ABSENT_PARAMS,
        ring::RSA_PKCS1_2048_8192_SHA384_ABSENT_PARAMS,
        ring::RSA_PKCS1_2048_8192_SHA512_ABSENT_PARAMS,
        ring::RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
        ring::RSA_PSS_2048_8192_SHA384_LEGACY_KEY,
        ring::RSA_PSS_2048_8192_SHA512_LEGACY_KEY,
    ],
    mapping: &[
        (SignatureScheme::ECDSA_NISTP384_SHA384, &[ring::ECDSA_P384_SHA384, ring::ECDSA_P256_SHA384, &P521_SHA384]),
        (SignatureScheme::ECDSA_NISTP256_SHA256, &[ring::ECDSA_P256_SHA256, ring::ECDSA_P384_SHA256, &P521_SHA256]),
        (SignatureScheme::ECDSA_NISTP521_SHA512, &[&P521_SHA512, &P384_SHA512, &P256_SHA512]),
        (SignatureScheme::ED25519, &[ring::ED25519]),
        (SignatureScheme::RSA_PSS_SHA512, &[ring::RSA_PSS_2048_8192_SHA512_LEGACY_KEY]),
        (SignatureScheme::RSA_PSS_SHA384, &[ring::RSA_PSS_2048_8192_SHA384_LEGACY_KEY]),
        (SignatureScheme::RSA_PSS_SHA256, &[ring::RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
        (SignatureScheme::RSA_PKCS1_SHA512, &[ring::RSA_PKCS1_2048_8192_SHA512]),
        (SignatureScheme::RSA_PKCS1_SHA384, &[ring::RSA_PKCS1_2048_8192_SHA384]),
        (SignatureScheme::RSA_PKCS1_SHA256, &[ring::RSA_PKCS1_2048_8192_SHA256]),
    ],
};

/// Whether the signature of a certificate has an algorithm that [`is_signed_by`] knows.
pub fn is_supported(certificate: &Fields<'_>) -> bool {
    SUPPORTED.all.iter().any(|known| *known.signature_alg_id() == *certificate.algorithm)
        || has_rare_signature(certificate)
}

/// Whether a certificate is signed in a way that only [`is_signed_by`] knows, and webpki does not.
pub fn has_rare_signature(certificate: &Fields<'_>) -> bool {
    PssParameters::read(certificate.algorithm).is_some() || RareSignature::read(certificate.algorithm).is_some()
}

/// The strength of a certificate's key (NIST SP 800-57, table 2).
pub fn key_security_bits(certificate: &Fields<'_>) -> usize {
    let Some((algorithm, key)) = certificate.key() else { return 0 };
    let curves =
        [(alg_id::ECDSA_P256, 128), (alg_id::ED25519, 128), (alg_id::ECDSA_P384, 192), (alg_id::ECDSA_P521, 256)];
    if let Some((_, bits)) = curves.iter().find(|(curve, _)| **curve == *algorithm) {
        return *bits;
    }
    match asn1::sequence(key).unwrap_or_default().first().map(|modulus| unsigned(*modulus).bit_width()) {
        Some(7680..) => 192,
        Some(3072..) => 128,
        Some(2048..) => 112,
        _ => 0,
    }
}

/// The digest of a whole certificate, by the function of its signature.
pub fn fingerprint(certificate: &Fields<'_>) -> Vec<u8> {
    HashFunction::of_signature(certificate).digest(certificate.encoded)
}

/// The strength of a supported signature: half the bits of its digest.
pub fn signature_security_bits(certificate: &Fields<'_>) -> usize {
    HashFunction::of_signature(certificate).digest(&[]).len() * 4
}

/// Whether a certificate has a valid signature of a public key.
pub fn is_signed_by(certificate: &Fields<'_>, key_algorithm: &[u8], key: &[u8]) -> bool {
    let known = SUPPORTED.all.iter().find(|known| {
        *known.public_key_alg_id() == *key_algorithm && *known.signature_alg_id() == *certificate.algorithm
    });
    if let Some(known) = known {
        return known.verify_signature(key, certificate.signed, certificate.signature).is_ok();
    }
    if let Some(rare) = RareSignature::read(certificate.algorithm) {
        return rare.verify(certificate, key_algorithm, key).is_some();
    }
    [alg_id::RSA_ENCRYPTION, RSA_PSS_KEY].iter().any(|known| **known == *key_algorithm)
        && PssParameters::read(certificate.algorithm)
            .and_then(|parameters| parameters.verify(key, certificate.signed, certificate.signature))
            .is_some()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HashFunction {
    // The values are the last numbers of their identifiers.
    Sha256 = 1,
    Sha384 = 2,
    Sha512 = 3,
    Sha224 = 4,
    Sha3_224 = 7,
    Sha3_256 = 8,
    Sha3_384 = 9,
    Sha3_512 = 10,
}

impl HashFunction {
    /// Reads an algorithm identifier.
    fn read(algorithm: Element<'_>) -> Option<HashFunction> {
        match Element::first(algorithm.content)?.content.strip_prefix(SHA2)? {
            [1] => Some(HashFunction::Sha256),
            [2] => Some(HashFunction::Sha384),
            [3] => Some(HashFunction::Sha512),
            [4] => Some(HashFunction::Sha224),
            _ => None,
        }
    }

    /// SHA-256 also stands for the functions that are not listed.
    fn of_signature(certificate: &Fields<'_>) -> HashFunction {
        if let Some(rare) = RareSignature::read(certificate.algorithm) {
            return rare.hash;
        }
        // The parameters of RSA may be absent.
        let is_among = |ids: [AlgorithmIdentifier; 2]| ids.iter().any(|id| id.starts_with(certificate.algorithm));
        match PssParameters::read(certificate.algorithm) {
            Some(parameters) => parameters.hash,
            None if is_among([alg_id::ECDSA_SHA384, alg_id::RSA_PKCS1_SHA384]) => HashFunction::Sha384,
            None if is_among([alg_id::ECDSA_SHA512, alg_id::RSA_PKCS1_SHA512]) => HashFunction::Sha512,
            None => HashFunction::Sha256,
        }
    }

    fn digest(self, message: &[u8]) -> Vec<u8> {
        match self {
            HashFunction::Sha256 => Sha256::digest(message).to_vec(),
            HashFunction::Sha384 => Sha384::digest(message).to_vec(),
            HashFunction::Sha512 => Sha512::digest(message).to_vec(),
            HashFunction::Sha224 => Sha224::digest(message).to_vec(),
            HashFunction::Sha3_224 => Sha3_224::digest(message).to_vec(),
            HashFunction::Sha3_256 => Sha3_256::digest(message).to_vec(),
            HashFunction::Sha3_384 => Sha3_384::digest(message).to_vec(),
            HashFunction::Sha3_512 => Sha3_512::digest(message).to_vec(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
struct Ecdsa(Curve, HashFunction);

impl Ecdsa {
    fn verify(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), p256::ecdsa::Error> {
        let digest = self.1.digest(message);
        match self.0 {
            Curve::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(&digest, &p256::ecdsa::Signature::from_der(signature)?),
            Curve::P384 => p384::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(&digest, &p384::ecdsa::Signature::from_der(signature)?),
            Curve::P521 => p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(&digest, &p521::ecdsa::Signature::from_der(signature)?),
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.verify(key, message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            HashFunction::Sha384 => alg_id::ECDSA_SHA384,
            HashFunction::Sha512 => alg_id::ECDSA_SHA512,
            // `SUPPORTED` has no other.
            _ => alg_id::ECDSA_SHA256,
        }
    }
}

/// ECDSA or RSA (PKCS #1, version 1.5) with SHA-224 or SHA-3.
struct RareSignature {
    is_rsa: bool,
    hash: HashFunction,
}

impl RareSignature {
    /// Reads the content of an algorithm identifier. `None` for other algorithms.
    fn read(algorithm: &[u8]) -> Option<RareSignature> {
        use HashFunction::{Sha3_224, Sha3_256, Sha3_384, Sha3_512, Sha224};
        let id = Element::first(algorithm)?.content;
        if id == RSA_WITH_SHA224 || id == ECDSA_WITH_SHA224 {
            return Some(RareSignature { is_rsa: id == RSA_WITH_SHA224, hash: Sha224 });
        }
        let &[number @ 9..=16] = id.strip_prefix(WITH_SHA3)? else { return None };
        let hash = [Sha3_224, Sha3_256, Sha3_384, Sha3_512][usize::from(number - 9) % 4];
        Some(RareSignature { is_rsa: number >= 13, hash })
    }

    /// `None` unless the signature is valid.
    fn verify(&self, certificate: &Fields<'_>, key_algorithm: &[u8], key: &[u8]) -> Option<()> {
        if !self.is_rsa {
            let mut all = [Curve::P256, Curve::P384, Curve::P521].map(|curve| Ecdsa(curve, self.hash)).into_iter();
            let ecdsa = all.find(|ecdsa| *ecdsa.public_key_alg_id() == *key_algorithm)?;
            return ecdsa.verify(key, certificate.signed, certificate.signature).ok();
        }
        if *alg_id::RSA_ENCRYPTION != *key_algorithm {
            return None;
        }
        // `DigestInfo` of RFC 8017, section 9.2. The hash function's parameters are a NULL.
        let id = asn1::encode(OBJECT_IDENTIFIER, &[SHA2, &[self.hash as u8]]);
        let digest = asn1::encode(OCTET_STRING, &[&self.hash.digest(certificate.signed)]);
        let info = asn1::encode(SEQUENCE, &[&asn1::encode(SEQUENCE, &[&id, &[5, 0]]), &digest]);
        rsa_key(key)?.verify(Pkcs1v15Sign::new_unprefixed(), &info, certificate.signature).ok()
    }
}

/// `None` if the key is malformed, or has an unsupported size.
fn rsa_key(key: &[u8]) -> Option<PublicKey> {
    let numbers = asn1::sequence(key)?;
    let &[modulus, exponent] = numbers.as_slice() else { return None };
    PublicKey::new_with_size_limits(unsigned(modulus), unsigned(exponent), RSA_BITS_MIN..=RSA_BITS_MAX).ok()
}

/// The value of an `INTEGER` that is not negative.
fn unsigned(integer: Element<'_>) -> BoxedUint {
    let bytes = integer.content.strip_prefix(&[0]).unwrap_or(integer.content);
    BoxedUint::from_be_slice_vartime(if bytes.is_empty() { &[0] } else { bytes })
}

/// The parameters of RSA-PSS (RFC 4055, section 3.1). ring knows only salts as long as the digest, while OpenSSL 3.0
/// takes the longest salt that fits.
struct PssParameters {
    hash: HashFunction,
    salt_bytes: usize,
}

impl PssParameters {
    /// Reads the content of an algorithm identifier. `None` for other algorithms, and for unsupported parameters.
    fn read(algorithm: &[u8]) -> Option<PssParameters> {
        let fields = asn1::sequence(algorithm.strip_prefix(PSS)?)?;
        let field = |number: u8| Element::first(fields.iter().find(|it| it.tag == asn1::field(number))?.content);
        let hash = HashFunction::read(field(0)?)?;
        let mask = field(1)?.children()?;
        let &[mask_function, mask_hash] = mask.as_slice() else { return None };
        let salt_bytes = field(2).map_or(Some(20), |length| u16::from_der(length.encoded).ok())?;
        let is_usual = mask_function.content == MGF1 && HashFunction::read(mask_hash)? == hash && field(3).is_none();
        is_usual.then_some(PssParameters { hash, salt_bytes: usize::from(salt_bytes) })
    }

    /// `None` unless the signature is valid.
    fn verify(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
        let key = rsa_key(key)?;
        let digest = self.hash.digest(message);
        match self.hash {
            HashFunction::Sha224 => key.verify(Pss::<Sha224>::new_with_salt(self.salt_bytes), &digest, signature).ok(),
            HashFunction::Sha256 => key.verify(Pss::<Sha256>::new_with_salt(self.salt_bytes), &digest, signature).ok(),
            HashFunction::Sha384 => key.verify(Pss::<Sha384>::new_with_salt(self.salt_bytes), &digest, signature).ok(),
            HashFunction::Sha512 => key.verify(Pss::<Sha512>::new_with_salt(self.salt_bytes), &digest, signature).ok(),
            _ => None,
        }
    }
}
