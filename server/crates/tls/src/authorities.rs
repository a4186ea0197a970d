//! The certificates that are trusted, and what each of them may vouch for.

use crate::algorithms::is_signed_by;
use crate::certificate::CertificateFacts;
use crate::error::TlsConfigProblem;
use crate::fields::{Fields, NAME_CONSTRAINTS};
use crate::path_rules::{Candidate, PathRules};
use crate::pem::{PemCertificate, PemFile, Purpose, Trust, certificate_block};
use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, UnixTime};

/// The trusted certificates.
#[derive(Debug, Default)]
pub struct Authorities {
    all: Vec<Authority>,
    /// The strength that all keys and signatures of a chain need.
    pub(crate) security_bits_min: usize,
}

#[derive(Debug)]
struct Authority {
    certificate: PemCertificate,
    /// In the form in which names are compared.
    subject_name: Vec<u8>,
}

impl Authority {
    fn new(certificate: PemCertificate) -> Option<Authority> {
        let subject_name = Fields::read(&certificate.der)?.subject_name;
        Some(Authority { certificate, subject_name })
    }

    fn fields(&self) -> Option<Fields<'_>> {
        Fields::read(&self.certificate.der)
    }

    fn candidate(&self, purpose: Purpose) -> Option<Candidate<'_>> {
        let trust = match purpose {
            Purpose::Server => self.certificate.for_servers,
            Purpose::Client => self.certificate.for_clients,
        };
        Some(Candidate { fields: self.fields()?, trust: Some(trust) })
    }
}

impl Authorities {
    /// Trusts the certificates of a file.
    ///
    /// # Errors
    ///
    /// If the file has no usable certificate.
    pub fn of_file(file: &PemFile) -> Result<Authorities, TlsConfigProblem> {
        let found: Vec<Authority> = file.certificates()?.into_iter().filter_map(Authority::new).collect();
        if found.is_empty() {
            return Err(TlsConfigProblem::Damaged(file.path.clone(), "certificate"));
        }
        Ok(Authorities { all: found, security_bits_min: 0 })
    }

    /// Trusts these certificates to vouch for servers. Unusable ones are left out.
    pub fn for_servers(certificates: Vec<CertificateDer<'static>>) -> Authorities {
        let certificates = certificates.into_iter().map(|der| PemCertificate {
            der,
            for_servers: Trust::IfRoot,
            for_clients: Trust::Rejected,
        });
        Authorities { all: certificates.filter_map(Authority::new).collect(), security_bits_min: 0 }
    }

    /// Whether nothing is trusted.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The certificates that may vouch for servers now, for a library that takes each of them as an unchecked root. An
    /// intermediate CA is left out if it would escape name constraints that way. The server has to send it then.
    pub fn valid_as_pem(&self) -> Vec<u8> {
        let usable = self.all.iter().filter(|it| webpki::anchor_from_trusted_cert(&it.certificate.der).is_ok());
        let all: Vec<Candidate<'_>> = usable.filter_map(|it| it.candidate(Purpose::Server)).collect();
        let rules = PathRules {
            candidates: &all,
            purpose: Purpose::Server,
            now: UnixTime::now(),
            security_bits_min: 0,
            host: None,
        };
        let (mut valid, mut others): (Vec<&Candidate<'_>>, Vec<&Candidate<'_>>) =
            all.iter().filter(|it| rules.check_certificate(it).is_ok()).partition(|it| it.is_anchor());
        others.retain(|it| it.is_intermediate() && it.fields.is_ca() && it.fields.may_issue());
        let vouches = |issuer: &Fields<'_>, below: &Fields<'_>| {
            below.names_as_issuer(issuer)
                && issuer.may_issue()
                && issuer.path_len_max() != Some(0)
                && issuer.extension(NAME_CONSTRAINTS).is_none()
                && issuer.key().is_some_and(|(algorithm, key)| is_signed_by(below, algorithm, key))
        };
        while let Some(at) = others.iter().position(|below| valid.iter().any(|it| vouches(&it.fields, &below.fields))) {
            valid.push(others.swap_remove(at));
        }
        valid.iter().flat_map(|it| certificate_block(it.fields.encoded).into_bytes()).collect()
    }

    pub(crate) fn add(&mut self, more: Authorities) {
        self.all.extend(more.all);
    }

    /// The facts of the certificate that expires first.
    pub(crate) fn first_to_expire(&self) -> Option<CertificateFacts> {
        self.all.iter().filter_map(|it| CertificateFacts::read(&it.certificate.der)).min_by_key(|facts| facts.expires)
    }

    /// The names by which a client chooses its certificate.
    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.all
            .iter()
            .filter_map(Authority::fields)
            .map(|it| DistinguishedName::in_sequence(it.subject.content))
            .collect()
    }

    /// The certificates with one of these subjects, and all above them.
    pub(crate) fn candidates(&self, mut names: Vec<Vec<u8>>, purpose: Purpose) -> Vec<Candidate<'_>> {
        let mut found: Vec<Candidate<'_>> = Vec::new();
        while let Some(name) = names.pop() {
            for authority in self.all.iter().filter(|it| it.subject_name == name) {
                // A folder has each certificate twice: under its name, and under its hash.
                if found.iter().all(|known| *known.fields.encoded != *authority.certificate.der)
                    && let Some(candidate) = authority.candidate(purpose)
                {
                    names.push(candidate.fields.issuer_name.clone());
                    found.push(candidate);
                }
            }
        }
        found
    }

    /// The intermediate CAs above a certificate, from its issuer upwards.
    pub(crate) fn intermediates_above(&self, certificate: &CertificateDer<'_>) -> Vec<CertificateDer<'static>> {
        let mut chain: Vec<CertificateDer<'static>> = Vec::new();
        let mut next = self.intermediate_above(certificate);
        while let Some(issuer) = next.filter(|issuer| !chain.contains(issuer)) {
            chain.push(issuer.clone());
            next = self.intermediate_above(issuer);
        }
        chain
    }

    fn intermediate_above(&self, certificate: &CertificateDer<'_>) -> Option<&CertificateDer<'static>> {
        let issued = Fields::read(certificate)?;
        let is_issuer = |it: &Fields<'_>| it.is_ca() && !it.is_self_signed() && issued.names_as_issuer(it);
        // A file may keep an expired certificate beside its successor.
        let ends = self.all.iter().filter_map(|it| Some((it.fields().filter(is_issuer)?.period()?.1, it)));
        ends.max_by_key(|(end, _)| *end).map(|(_, latest)| &latest.certificate.der)
    }
}
