//! Validates the certificates of a peer.
//!
//! webpki builds a path from the unchanged certificates to a root, and checks its signatures, dates, constraints and
//! purposes. The path must also pass `path_rules`. If there is none, webpki searches again among stand-ins, and then only
//! a path counts that cannot do without them. webpki gives up after six intermediates, so a longer path is followed here.

use crate::algorithms::{self, SUPPORTED};
use crate::authorities::Authorities;
use crate::fields::{DNS_NAME, Fields, IP_ADDRESS};
use crate::names::{self, COMMON_NAME};
use crate::path_rules::{Candidate, PathRules};
use crate::pem::Purpose;
use crate::stand_in::{self, ORIGINAL_SIGNATURES};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, OtherError};
use std::sync::Arc;
use webpki::{EndEntityCert, VerifiedPath};

/// The most certificates in a path.
const PATH_LEN_MAX: usize = 32;

/// The host that a server's certificate must be for.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    pub name: &'a ServerName<'a>,
    /// Whether the rules of libpq apply: only the first common name counts, and it may be an address.
    pub is_postgres: bool,
}

impl Host<'_> {
    /// libpq compares alternative DNS names as text. So one may end with a dot, be an address, or be `*.internal`.
    fn is_named_as_text(self, peer: &Fields<'_>) -> bool {
        let host = self.name.to_str();
        let host = host.trim_end_matches('.');
        let domain = host.split_once('.').map(|(_, domain)| domain);
        let is_match = |name: &str| match (name.strip_prefix("*."), self.name) {
            (Some(rest), ServerName::DnsName(_)) => domain.is_some_and(|domain| domain.eq_ignore_ascii_case(rest)),
            _ => name.eq_ignore_ascii_case(host),
        };
        let names = peer.alternative_names().unwrap_or_default();
        let mut texts =
            names.iter().filter(|name| name.tag == DNS_NAME).filter_map(|name| str::from_utf8(name.content).ok());
        self.is_postgres && texts.any(|name| is_match(name.trim_end_matches('.')))
    }

    /// Common names count only without alternative names of the host's kind (RFC 6125, section 6.4.4).
    fn is_common_name_of(self, peer: &Fields<'_>) -> bool {
        let kind = match self.name {
            ServerName::DnsName(_) => DNS_NAME,
            _ if self.is_postgres => IP_ADDRESS,
            _ => return false,
        };
        if peer.alternative_names().is_none_or(|all| all.iter().any(|name| name.tag == kind)) {
            return false;
        }
        let host = self.name.to_str();
        let host = host.trim_end_matches('.');
        let domain = host.split_once('.').map(|(_, domain)| domain).filter(|it| kind == DNS_NAME && it.contains('.'));
        let common = names::values(peer.subject, COMMON_NAME).unwrap_or_default();
        common.iter().take(if self.is_postgres { 1 } else { usize::MAX }).any(|name| match name.strip_prefix("*.") {
            Some(rest) => domain.is_some_and(|domain| domain.eq_ignore_ascii_case(rest)),
            None => name.eq_ignore_ascii_case(host),
        })
    }
}

/// A certificate from which rustls can take the public key, to verify the signature of a handshake.
pub fn key_holder<'a>(certificate: &'a CertificateDer<'_>) -> Result<CertificateDer<'a>, Error> {
    Ok(stand_in::readable(&Fields::read(certificate).ok_or(CertificateError::BadEncoding)?))
}

/// Checks that a trusted CA vouches for a peer's certificate, and that it is for `host` if that is given.
pub fn verify(
    authorities: &Authorities,
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    purpose: Purpose,
    host: Option<Host<'_>>,
    now: UnixTime,
) -> Result<(), Error> {
    let peer = Candidate { fields: Fields::read(certificate).ok_or(CertificateError::BadEncoding)?, trust: None };
    let sent: Vec<Fields<'_>> = intermediates.iter().filter_map(|issuer| Fields::read(issuer)).collect();
    let issuers = sent.iter().chain([&peer.fields]).map(|it| it.issuer_name.clone()).collect();
    let mut candidates = authorities.candidates(issuers, purpose);
    for fields in sent {
        if candidates.iter().all(|known| known.fields.encoded != fields.encoded) {
            candidates.push(Candidate { fields, trust: None });
        }
    }
    let common_name = host.filter(|host| host.is_common_name_of(&peer.fields)).map(|host| host.name.to_str());
    let security_bits_min = authorities.security_bits_min;
    let rules = PathRules { candidates: &candidates, purpose, now, security_bits_min, host: common_name.as_deref() };
    match find_path(&peer, &rules, None).or_else(|error| find_path(&peer, &rules, Some(&error))) {
        Err(webpki::Error::MaximumPathDepthExceeded) => follow_long_path(&peer, &rules).map_err(refusal)?,
        found => found.map_err(refusal)?,
    }
    match host.filter(|host| common_name.is_none() && !host.is_named_as_text(&peer.fields)) {
        Some(host) => verify_server_name(&ParsedCertificate::try_from(&stand_in::readable(&peer.fields))?, host.name),
        None => Ok(()),
    }
}

/// Searches among the originals or, given the error of that search, among stand-ins.
fn find_path<'a>(
    peer: &Candidate<'a>,
    rules: &PathRules<'a>,
    first_error: Option<&webpki::Error>,
) -> Result<(), webpki::Error> {
    let encode = |candidate: &Candidate<'a>, is_issuer: bool| -> CertificateDer<'a> {
        match first_error {
            None => candidate.fields.encoded.into(),
            Some(_) => stand_in::stand_in(&candidate.fields, is_issuer),
        }
    };
    let is_peer = |candidate: &Candidate<'a>| candidate.fields.encoded == peer.fields.encoded;
    let mut roots: Vec<&Candidate<'a>> = Vec::new();
    let mut anchors = Vec::new();
    let mut intermediates: Vec<&Candidate<'a>> = Vec::new();
    let mut encoded = Vec::new();
    for candidate in rules.candidates {
        let der = encode(candidate, true);
        if candidate.is_intermediate() {
            intermediates.push(candidate);
            encoded.push(der);
        } else if candidate.is_anchor()
            && (candidate.fields.may_issue() || is_peer(candidate))
            && let Ok(anchor) = webpki::anchor_from_trusted_cert(&der)
        {
            roots.push(candidate);
            anchors.push(anchor.to_owned());
        }
    }
    let check = |found: &VerifiedPath<'_>| -> Result<(), webpki::Error> {
        let mut path = vec![peer];
        for issuer in found.intermediate_certificates() {
            let at = encoded.iter().position(|der| der[..] == issuer.der()[..]);
            path.push(intermediates[at.ok_or(webpki::Error::UnknownIssuer)?]);
        }
        // An expired root and its successor may be equal as anchors.
        let at = anchors.iter().position(|anchor| std::ptr::addr_eq(anchor, found.anchor()));
        let root = roots[at.ok_or(webpki::Error::UnknownIssuer)?];
        if path.len() > 1 || !is_peer(root) {
            path.push(root);
        }
        rules.check(&path)?;
        let originals: Vec<_> = path.iter().map(|it| &it.fields).collect();
        match first_error {
            Some(error) if !stand_in::is_needed(&originals) => Err(error.clone()),
            _ => Ok(()),
        }
    };
    let algorithms = if first_error.is_some() { ORIGINAL_SIGNATURES } else { SUPPORTED.all };
    let own = encode(peer, false);
    let parsed = EndEntityCert::try_from(&own)?;
    parsed.verify_for_usage(algorithms, &anchors, &encoded, rules.now, rules.purpose.usage(), None, Some(&check))?;
    Ok(())
}

/// Follows the first issuer that fits each certificate. Like webpki for stand-ins, it checks the signatures, and that the
/// intermediates are CAs. The rules check the rest.
fn follow_long_path<'a>(peer: &Candidate<'a>, rules: &PathRules<'a>) -> Result<(), webpki::Error> {
    let mut path = vec![peer];
    while path.len() < PATH_LEN_MAX {
        let issued = &path[path.len() - 1].fields;
        let fits = |candidate: &&Candidate<'a>| {
            (candidate.is_anchor() || candidate.is_intermediate() && candidate.fields.is_ca())
                && issued.names_as_issuer(&candidate.fields)
        };
        let issuer = rules.candidates.iter().find(fits).ok_or(webpki::Error::UnknownIssuer)?;
        let (key_algorithm, key) = issuer.fields.key().ok_or(webpki::Error::BadDer)?;
        if !algorithms::is_signed_by(issued, key_algorithm, key) {
            return Err(webpki::Error::InvalidSignatureForPublicKey);
        }
        path.push(issuer);
        if issuer.is_anchor() {
            return rules.check(&path);
        }
    }
    Err(webpki::Error::MaximumPathDepthExceeded)
}

/// The error decides which alert the peer gets.
fn refusal(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        webpki::Error::InvalidCertValidity => CertificateError::Expired,
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}
