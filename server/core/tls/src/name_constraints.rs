//! The names for which a CA may vouch (RFC 5280, section 4.2.1.10).
//!
//! webpki compares only hosts and addresses among the alternative names. Clients also log in by common names and URIs.

use crate::asn1::{self, Element};
use crate::fields::{DIRECTORY_NAME, DNS_NAME, EMAIL, Fields, IP_ADDRESS, NAME_CONSTRAINTS, OTHER_NAME, URI};
use crate::names::{self, COMMON_NAME, EMAIL_ADDRESS};

/// `id-on-SmtpUTF8Mailbox` of RFC 8398, with its tag and length.
const UTF8_MAILBOX: &[u8] = &[6, 8, 0x2b, 6, 1, 5, 5, 7, 8, 9];

/// The limit for the names of one certificate times the constraints of one CA.
const COMPARISONS_MAX: usize = 1 << 18;

/// A name, or the base of a subtree of names.
struct GeneralName {
    tag: u8,
    bytes: Vec<u8>,
}

impl GeneralName {
    fn read(name: Element<'_>) -> Option<GeneralName> {
        let (tag, bytes) = match name.tag {
            DIRECTORY_NAME => (name.tag, names::canonical(Element::first(name.content)?)?),
            // Such a mailbox is not decoded, so it fails under any constraint of mailboxes.
            OTHER_NAME if name.content.starts_with(UTF8_MAILBOX) => (EMAIL, Vec::new()),
            tag => (tag, name.content.to_vec()),
        };
        Some(GeneralName { tag, bytes })
    }

    /// Whether the name is in a subtree of its kind. `None` if that cannot be told.
    fn is_within(&self, base: &[u8]) -> Option<bool> {
        let name = self.bytes.as_slice();
        Some(match self.tag {
            DIRECTORY_NAME => name.starts_with(base),
            DNS_NAME => base.is_empty() || host_matches(name, base) || host_matches(name, &[&b"."[..], base].concat()),
            IP_ADDRESS if matches!((name.len(), base.len()), (4 | 16, 8 | 32)) => {
                let (network, mask) = base.split_at(base.len() / 2);
                name.len() == mask.len() && (0..mask.len()).all(|at| (name[at] ^ network[at]) & mask[at] == 0)
            }
            EMAIL => {
                let (user, host) = str::from_utf8(name).ok()?.rsplit_once('@')?;
                match str::from_utf8(base).ok()?.rsplit_once('@') {
                    Some((only, domain)) => (only.is_empty() || only == user) && host.eq_ignore_ascii_case(domain),
                    None => host_matches(host.as_bytes(), base),
                }
            }
            URI => {
                let rest = str::from_utf8(name).ok()?.split_once(':')?.1.strip_prefix("//")?;
                // Versions of OpenSSL disagree about the host of a URI with a user.
                let authority = rest.split(['/', '?', '#']).next().filter(|it| !it.contains('@'))?;
                host_matches(authority.split(':').next().filter(|host| !host.is_empty())?.as_bytes(), base)
            }
            _ => return None,
        })
    }
}

/// A base is one host or, with a leading dot, all hosts of a domain.
fn host_matches(host: &[u8], base: &[u8]) -> bool {
    let start = if base.starts_with(b".") { host.len().saturating_sub(base.len()) } else { 0 };
    host[start..].eq_ignore_ascii_case(base)
}

/// Whether a common name counts as a host. One without a dot may be that of a user.
fn resembles_host(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    name.contains('.') && name.split('.').all(is_label)
}

/// All names of a certificate that constraints apply to. `None` if one is malformed.
fn names_of(certificate: &Fields<'_>, is_peer: bool) -> Option<Vec<GeneralName>> {
    let mut found = certificate.alternative_names()?.into_iter().map(GeneralName::read).collect::<Option<Vec<_>>>()?;
    if is_peer && found.iter().all(|name| name.tag != DNS_NAME) {
        let common = names::values(certificate.subject, COMMON_NAME).filter(|all| !all.concat().contains('\0'))?;
        let hosts = common.into_iter().filter(|name| resembles_host(name));
        found.extend(hosts.map(|host| GeneralName { tag: DNS_NAME, bytes: host.into_bytes() }));
    }
    let mailboxes = names::values(certificate.subject, EMAIL_ADDRESS)?;
    found.extend(mailboxes.into_iter().map(|mailbox| GeneralName { tag: EMAIL, bytes: mailbox.into_bytes() }));
    if !certificate.subject.content.is_empty() {
        found.push(GeneralName { tag: DIRECTORY_NAME, bytes: names::canonical(certificate.subject)? });
    }
    Some(found)
}

/// The constraints of one CA.
#[derive(Default)]
pub struct NameConstraints {
    permitted: Vec<GeneralName>,
    excluded: Vec<GeneralName>,
}

impl NameConstraints {
    /// `None` if the extension is malformed.
    pub fn of(authority: &Fields<'_>) -> Option<NameConstraints> {
        let mut found = NameConstraints::default();
        for list in authority.members(NAME_CONSTRAINTS)? {
            let bases = match list.tag {
                tag if tag == asn1::field(0) => &mut found.permitted,
                tag if tag == asn1::field(1) => &mut found.excluded,
                _ => return None,
            };
            for subtree in list.children()? {
                let [base]: [Element<'_>; 1] = subtree.children()?.try_into().ok()?;
                bases.push(GeneralName::read(base)?);
            }
        }
        Some(found)
    }

    /// Whether some constraint is about names other than hosts and addresses.
    pub fn has_other_kinds(&self) -> bool {
        self.permitted.iter().chain(&self.excluded).any(|base| !matches!(base.tag, DNS_NAME | IP_ADDRESS))
    }

    /// Whether all names of a certificate are allowed.
    pub fn allow(&self, certificate: &Fields<'_>, is_peer: bool) -> bool {
        let count = self.permitted.len() + self.excluded.len();
        count == 0
            || names_of(certificate, is_peer)
                .is_some_and(|all| all.len() * count <= COMPARISONS_MAX && all.iter().all(|name| self.allow_name(name)))
    }

    pub fn allow_host(&self, host: &str) -> bool {
        self.allow_name(&GeneralName { tag: DNS_NAME, bytes: host.as_bytes().to_vec() })
    }

    fn allow_name(&self, name: &GeneralName) -> bool {
        let mut permitted = self.permitted.iter().filter(|base| base.tag == name.tag).peekable();
        let mut excluded = self.excluded.iter().filter(|base| base.tag == name.tag);
        (permitted.peek().is_none() || permitted.any(|base| name.is_within(&base.bytes) == Some(true)))
            && excluded.all(|base| name.is_within(&base.bytes) == Some(false))
    }
}
