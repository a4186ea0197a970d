//! What OpenSSL demands of a path beyond the checks of webpki. These rules can only refuse.
//!
//! To webpki, a root is a name and a key. OpenSSL checks its certificate like that of any CA. It also reads key usages,
//! Netscape's types, and the identifiers of issuers.

use crate::algorithms;
use crate::asn1::{BIT_STRING, Element, OCTET_STRING, SEQUENCE};
use crate::fields::{self, Fields};
use crate::name_constraints::NameConstraints;
use crate::pem::{Purpose, Trust};
use rustls::pki_types::UnixTime;
use webpki::{Error, RequiredEkuNotFoundContext};

/// The extensions that OpenSSL reads: the identifier, the tag of the value, and whether it may be critical.
const READ: [(&[u8], u8, bool); 9] = [
    (fields::AUTHORITY_KEY_ID, SEQUENCE, false),
    (fields::BASIC_CONSTRAINTS, SEQUENCE, true),
    (fields::CRL_DISTRIBUTION_POINTS, SEQUENCE, true),
    (fields::EXTENDED_KEY_USAGE, SEQUENCE, true),
    (fields::KEY_USAGE, BIT_STRING, true),
    (fields::NAME_CONSTRAINTS, SEQUENCE, true),
    (fields::NETSCAPE_TYPE, BIT_STRING, true),
    (fields::SUBJECT_ALT_NAME, SEQUENCE, true),
    (fields::SUBJECT_KEY_ID, OCTET_STRING, false),
];

/// `certificatePolicies`, `policyMappings`, `policyConstraints` and `inhibitAnyPolicy`. They may be critical. OpenSSL
/// applies them only for programs that ask for policies, which Redis does not.
const POLICIES: [&[u8]; 4] = [&[0x55, 0x1d, 32], &[0x55, 0x1d, 33], &[0x55, 0x1d, 36], &[0x55, 0x1d, 54]];

/// `proxyCertInfo` of RFC 3820.
const PROXY: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 14];

/// The address blocks and AS numbers of RFC 3779. A peer's must lie within those of its CAs.
const RESOURCES: [&[u8]; 2] = [&[0x2b, 6, 1, 5, 5, 7, 1, 7], &[0x2b, 6, 1, 5, 5, 7, 1, 8]];

/// The bits of the key usage.
const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_ENCIPHERMENT: u8 = 0x20;
const KEY_AGREEMENT: u8 = 0x08;

/// The bits of Netscape's type.
const SSL_CLIENT: u8 = 0x80;
const SSL_SERVER: u8 = 0x40;

/// A certificate that may become part of a path.
pub(crate) struct Candidate<'a> {
    pub fields: Fields<'a>,
    /// What the CA file says about it. `None` if the peer has sent it.
    pub trust: Option<Trust>,
}

impl Candidate<'_> {
    /// Whether a path may end here.
    pub fn is_anchor(&self) -> bool {
        self.trust == Some(Trust::Explicit) || self.trust == Some(Trust::IfRoot) && self.fields.is_self_signed()
    }

    /// Whether a path may lead through it.
    pub fn is_intermediate(&self) -> bool {
        matches!(self.trust, None | Some(Trust::IfRoot)) && !self.fields.is_self_signed()
    }
}

/// What the rules depend on in one handshake.
pub(crate) struct PathRules<'a> {
    pub candidates: &'a [Candidate<'a>],
    pub purpose: Purpose,
    pub now: UnixTime,
    pub security_bits_min: usize,
    /// The expected host, if only a common name stands for it.
    pub host: Option<&'a str>,
}

impl PathRules<'_> {
    /// Checks a path whose signatures are valid. It leads from the peer to an anchor, which may be the peer itself.
    pub fn check(&self, path: &[&Candidate<'_>]) -> Result<(), Error> {
        let peer = &path.first().ok_or(Error::UnknownIssuer)?.fields;
        for (depth, candidate) in path.iter().enumerate() {
            self.check_certificate(candidate)?;
            let has_resources =
                |id: &&[u8]| peer.extension(id).is_none_or(|own| candidate.fields.extension(id) == Some(own));
            require(RESOURCES.iter().all(has_resources), Error::NameConstraintViolation)?;
            if depth > 0 {
                self.check_issuer(candidate, path[depth - 1])?;
                self.check_constraints(&candidate.fields, &path[..depth])?;
            }
        }
        let (usages, kind) = match self.purpose {
            Purpose::Client => (DIGITAL_SIGNATURE | KEY_AGREEMENT, SSL_CLIENT),
            Purpose::Server => (DIGITAL_SIGNATURE | KEY_AGREEMENT | KEY_ENCIPHERMENT, SSL_SERVER),
        };
        self.require_purpose(peer.allows(fields::KEY_USAGE, usages) && peer.allows(fields::NETSCAPE_TYPE, kind))
    }

    /// The rules that do not depend on the rest of a path.
    fn check_certificate(&self, candidate: &Candidate<'_>) -> Result<(), Error> {
        let certificate = &candidate.fields;
        let time = self.now;
        let (not_before, not_after) = certificate.period().ok_or(Error::BadDerTime)?;
        require(time >= not_before, Error::CertNotValidYet { time, not_before })?;
        require(time < not_after, Error::CertExpired { time, not_after })?;
        check_extensions(certificate)?;
        self.require_strength(algorithms::key_security_bits(certificate))?;
        let purposes = certificate.members(fields::EXTENDED_KEY_USAGE).ok_or(Error::BadDer)?;
        self.require_purpose(
            candidate.trust == Some(Trust::Explicit)
                || certificate.extension(fields::EXTENDED_KEY_USAGE).is_none()
                || purposes.iter().any(|id| self.purpose.has_id(id.content)),
        )
    }

    fn check_issuer(&self, issuer: &Candidate<'_>, issued: &Candidate<'_>) -> Result<(), Error> {
        let certificate = &issued.fields;
        require(issuer.fields.may_issue(), Error::EndEntityUsedAsCa)?;
        require(certificate.names_as_issuer(&issuer.fields) && !certificate.is_self_signed(), Error::UnknownIssuer)?;
        // The CA file has the last word on its CAs: a peer can neither replace one, nor supply the issuer of one.
        let is_filed_issuer =
            |other: &Candidate<'_>| other.trust.is_some() && certificate.names_as_issuer(&other.fields);
        let needs_filed = issued.trust.is_some() || self.candidates.iter().any(is_filed_issuer);
        require(issuer.trust.is_some() || !needs_filed, Error::UnknownIssuer)?;
        self.require_strength(algorithms::signature_security_bits(certificate))
    }

    /// `below` starts with the peer. A CA's certificate for its own next key is exempt (RFC 5280, section 6.1).
    fn check_constraints(&self, authority: &Fields<'_>, below: &[&Candidate<'_>]) -> Result<(), Error> {
        let between: Vec<_> = below[1..].iter().filter(|it| !it.fields.is_self_issued()).collect();
        require(authority.path_len_max().is_some_and(|max| between.len() <= max), Error::PathLenConstraintViolated)?;
        let constraints = NameConstraints::of(authority).ok_or(Error::MalformedNameConstraint)?;
        let is_allowed = constraints.allow(&below[0].fields, true)
            && self.host.is_none_or(|host| constraints.allow_host(host))
            && between.iter().all(|it| constraints.allow(&it.fields, false));
        require(is_allowed, Error::NameConstraintViolation)
    }

    fn require_purpose(&self, suits: bool) -> Result<(), Error> {
        let context = RequiredEkuNotFoundContext { required: self.purpose.usage(), present: Vec::new() };
        require(suits, Error::RequiredEkuNotFoundContext(context))
    }

    fn require_strength(&self, security_bits: usize) -> Result<(), Error> {
        require(security_bits >= self.security_bits_min, Error::CertDistrusted)
    }
}

fn require(holds: bool, error: Error) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(error) }
}

fn check_extensions(certificate: &Fields<'_>) -> Result<(), Error> {
    for extension in &certificate.extensions {
        let known = READ.iter().find(|(id, ..)| *id == extension.id);
        let may_be_critical = matches!(known, Some((_, _, true))) || POLICIES.contains(&extension.id);
        let is_understood = extension.id != PROXY && (may_be_critical || !extension.is_critical);
        require(is_understood, Error::UnsupportedCriticalExtension)?;
        if let Some(&(id, tag, _)) = known {
            let value = Element::first(extension.value).filter(|value| value.tag == tag);
            require(value.is_some_and(|value| tag != SEQUENCE || value.children().is_some()), Error::BadDer)?;
            require(certificate.extensions.iter().filter(|other| other.id == id).count() == 1, Error::BadDer)?;
        }
    }
    require(certificate.alternative_names().is_some() && certificate.path_len_max().is_some(), Error::BadDer)
}
