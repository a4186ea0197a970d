//! The fields of an X.509 certificate of any version (RFC 5280, section 4.1), as they are encoded.

use crate::asn1::{self, BOOLEAN, Element, GENERALIZED_TIME, INTEGER, OBJECT_IDENTIFIER, SEQUENCE, UTC_TIME};
use crate::names;
use rustls::pki_types::UnixTime;
use x509_cert::der::{DateTime, Decode};

/// The identifiers of extensions.
pub const SUBJECT_KEY_ID: &[u8] = &[0x55, 0x1d, 14];
pub const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
pub const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 17];
pub const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
pub const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
pub const CRL_DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 31];
pub const AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 35];
pub const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
pub const NETSCAPE_TYPE: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];

/// The tags of alternative names.
pub const OTHER_NAME: u8 = 0xa0;
pub const EMAIL: u8 = 0x81;
pub const DNS_NAME: u8 = 0x82;
pub const DIRECTORY_NAME: u8 = 0xa4;
pub const URI: u8 = 0x86;
pub const IP_ADDRESS: u8 = 0x87;
/// Also those for X.400, EDI and registered identifiers.
const NAME_TAGS: [u8; 9] = [OTHER_NAME, EMAIL, DNS_NAME, DIRECTORY_NAME, URI, IP_ADDRESS, 0xa3, 0xa5, 0x88];

/// The tags in an authority key identifier.
const ISSUER_KEY: u8 = 0x80;
const ISSUER_OF_ISSUER: u8 = 0xa1;
const ISSUER_SERIAL: u8 = 0x82;

/// The tags of `issuerUniqueID` and `subjectUniqueID`, which nothing uses.
const UNIQUE_IDS: [u8; 2] = [0x81, 0x82];

/// The common start of the identifiers of signatures with SHA-3. It differs from that of their keys, which follow.
pub const WITH_SHA3: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 3];
const ECDSA_FAMILY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d];
const RSA_FAMILY: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7];

/// The bit `sslCA` of Netscape's type.
const ISSUER_TYPE: u8 = 0x04;

/// The bit `keyCertSign` of the key usage.
const ISSUER_USAGE: u8 = 0x04;

/// A certificate whose structure is intact. Nothing about it is verified.
pub struct Fields<'a> {
    pub encoded: &'a [u8],
    /// The bytes that the issuer has signed.
    pub signed: &'a [u8],
    /// The content of the signature's algorithm identifier.
    pub algorithm: &'a [u8],
    pub signature: &'a [u8],
    pub serial: Element<'a>,
    pub issuer: Element<'a>,
    pub validity: Element<'a>,
    pub subject: Element<'a>,
    /// The two names in the form in which they are compared.
    pub issuer_name: Vec<u8>,
    pub subject_name: Vec<u8>,
    is_version_1: bool,
    /// The public key with its algorithm.
    pub key_info: Element<'a>,
    pub extensions: Vec<Extension<'a>>,
}

/// An extension of a certificate.
pub struct Extension<'a> {
    pub id: &'a [u8],
    pub encoded: &'a [u8],
    pub is_critical: bool,
    pub value: &'a [u8],
}

impl<'a> Extension<'a> {
    fn read(element: Element<'a>) -> Option<Extension<'a>> {
        let parts = element.children()?;
        let id = parts.first().filter(|id| id.tag == OBJECT_IDENTIFIER)?.content;
        Some(Extension {
            id,
            encoded: element.encoded,
            is_critical: parts.iter().any(is_true),
            value: parts.last()?.content,
        })
    }
}

impl<'a> Fields<'a> {
    /// `None` if the bytes are not a certificate.
    pub fn read(encoded: &'a [u8]) -> Option<Fields<'a>> {
        let outer = asn1::sequence(encoded)?;
        let &[signed, algorithm, signature] = outer.as_slice() else { return None };
        let inner = asn1::sequence(signed.encoded)?;
        let after_version = match inner.as_slice() {
            [version, rest @ ..] if version.tag == asn1::field(0) => rest,
            version_1 => version_1,
        };
        let (&[serial, signed_algorithm, issuer, validity, subject, key_info], optional) =
            after_version.split_first_chunk::<6>()?;
        if algorithm.tag != SEQUENCE || algorithm.encoded != signed_algorithm.encoded {
            return None;
        }
        let mut extensions = Vec::new();
        for list in optional.iter().filter(|it| !UNIQUE_IDS.contains(&it.tag)) {
            for extension in asn1::sequence(list.content).filter(|_| list.tag == asn1::field(3))? {
                extensions.push(Extension::read(extension)?);
            }
        }
        Some(Fields {
            encoded,
            signed: signed.encoded,
            algorithm: algorithm.content,
            signature: signature.bits()?,
            serial,
            issuer,
            validity,
            subject,
            issuer_name: names::canonical(issuer).unwrap_or_else(|| issuer.content.to_vec()),
            subject_name: names::canonical(subject).unwrap_or_else(|| subject.content.to_vec()),
            is_version_1: after_version.len() == inner.len(),
            key_info,
            extensions,
        })
    }

    /// The value of an extension.
    pub fn extension(&self, id: &[u8]) -> Option<&'a [u8]> {
        self.extensions.iter().find(|extension| extension.id == id).map(|extension| extension.value)
    }

    /// The members of an extension that is a sequence; none if it is absent. `None` if it is malformed.
    pub fn members(&self, id: &[u8]) -> Option<Vec<Element<'a>>> {
        self.extension(id).map_or(Some(Vec::new()), asn1::sequence)
    }

    /// `None` if one is malformed.
    pub fn alternative_names(&self) -> Option<Vec<Element<'a>>> {
        self.members(SUBJECT_ALT_NAME).filter(|all| all.iter().all(|name| NAME_TAGS.contains(&name.tag)))
    }

    /// Whether an extension that is a bit string has one of these bits. An absent one allows everything.
    pub fn allows(&self, id: &[u8], wanted: u8) -> bool {
        let Some(value) = self.extension(id) else { return true };
        match Element::first(value).map(|bits| bits.content) {
            Some(&[unused @ 0..8, only]) => (only & wanted) >> unused != 0,
            Some(&[0..8, first, ..]) => first & wanted != 0,
            _ => false,
        }
    }

    /// The start and the end of the validity.
    pub fn period(&self) -> Option<(UnixTime, UnixTime)> {
        let [start, end]: [Element<'_>; 2] = self.validity.children()?.try_into().ok()?;
        Some((time(start)?, time(end)?))
    }

    /// The content of the key's algorithm identifier, and the key.
    pub fn key(&self) -> Option<(&'a [u8], &'a [u8])> {
        let [algorithm, key]: [Element<'a>; 2] = self.key_info.children()?.try_into().ok()?;
        Some((algorithm.content, key.bits()?))
    }

    pub fn is_self_issued(&self) -> bool {
        self.issuer_name == self.subject_name
    }

    /// As in OpenSSL, the signature is not verified for this.
    pub fn is_self_signed(&self) -> bool {
        self.names_as_issuer(self)
    }

    /// Whether everything that this certificate says about its issuer fits another one.
    pub fn names_as_issuer(&self, issuer: &Fields<'_>) -> bool {
        let fits = |hint: Element<'_>| match hint.tag {
            ISSUER_KEY => {
                issuer.extension(SUBJECT_KEY_ID).and_then(Element::first).is_none_or(|id| id.content == hint.content)
            }
            ISSUER_SERIAL => hint.content == issuer.serial.content,
            ISSUER_OF_ISSUER => {
                let name = hint.children().unwrap_or_default().into_iter().find(|name| name.tag == DIRECTORY_NAME);
                name.and_then(|name| names::canonical(Element::first(name.content)?))
                    .is_none_or(|name| name == issuer.issuer_name)
            }
            _ => false,
        };
        self.issuer_name == issuer.subject_name
            && issuer.key().is_some_and(|(algorithm, _)| family(algorithm) == family(self.algorithm))
            && self.members(AUTHORITY_KEY_ID).is_some_and(|hints| hints.into_iter().all(fits))
    }

    /// Whether the basic constraints are those of a CA.
    pub fn is_ca(&self) -> bool {
        self.members(BASIC_CONSTRAINTS).is_some_and(|members| members.first().is_some_and(is_true))
    }

    /// Whether the key may sign certificates, at least as a root. Old roots say so without basic constraints.
    pub fn may_issue(&self) -> bool {
        let has = |id: &[u8]| self.extension(id).is_some();
        let is_old_root = || {
            self.is_version_1 && self.is_self_signed()
                || has(KEY_USAGE)
                || has(NETSCAPE_TYPE) && self.allows(NETSCAPE_TYPE, ISSUER_TYPE)
        };
        self.allows(KEY_USAGE, ISSUER_USAGE) && if has(BASIC_CONSTRAINTS) { self.is_ca() } else { is_old_root() }
    }

    /// How many CAs may follow below this one. `None` if the number is malformed.
    pub fn path_len_max(&self) -> Option<usize> {
        match self.members(BASIC_CONSTRAINTS)?.last().filter(|it| it.tag == INTEGER) {
            Some(number) => u64::from_der(number.encoded).ok()?.try_into().ok(),
            None => Some(usize::MAX),
        }
    }
}

fn is_true(flag: &Element<'_>) -> bool {
    flag.tag == BOOLEAN && flag.content != [0]
}

/// The start of an algorithm's identifier, which the keys and signatures of RSA, ECDSA or Ed25519 have in common.
fn family(algorithm: &[u8]) -> Option<&[u8]> {
    let id = Element::first(algorithm)?.content;
    let id = match id.strip_prefix(WITH_SHA3) {
        Some([9..=12]) => ECDSA_FAMILY,
        Some([13..=16]) => RSA_FAMILY,
        _ => id,
    };
    id.chunks(5).next()
}

/// Earlier years count as 1972, the first leap year of Unix time.
fn time(element: Element<'_>) -> Option<UnixTime> {
    let digits = element.content.strip_suffix(b"Z").filter(|it| it.iter().all(u8::is_ascii_digit))?;
    let (pairs, []) = digits.as_chunks::<2>() else { return None };
    let numbers: Vec<u8> = pairs.iter().map(|&[tens, ones]| (tens - b'0') * 10 + (ones - b'0')).collect();
    let (start, &[year, month, day, hour, minute, second]) = numbers.split_last_chunk::<6>()?;
    let century: u8 = match (element.tag, start) {
        (UTC_TIME, []) => 19 + u8::from(year < 50),
        (GENERALIZED_TIME, [century]) => *century,
        _ => return None,
    };
    let year = (u16::from(century) * 100 + u16::from(year)).max(1972);
    Some(UnixTime::since_unix_epoch(DateTime::new(year, month, day, hour, minute, second).ok()?.unix_duration()))
}
