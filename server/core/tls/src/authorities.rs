//! The certificates that are trusted, and what each of them may vouch for.

use crate::certificate::CertificateFacts;
use crate::error::TlsConfigProblem;
use crate::fields::Fields;
use crate::path_rules::Candidate;
use crate::pem::{PemCertificate, PemFile, Purpose, Trust};
use rustls::DistinguishedName;
use rustls::pki_types::CertificateDer;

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
