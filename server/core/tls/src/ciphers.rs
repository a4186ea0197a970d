//! The protocol versions and ciphers that the settings select, in the notation of OpenSSL.

use crate::error::{TlsConfigError, TlsConfigProblem};
use rustls::{CipherSuite, ProtocolVersion, SupportedCipherSuite, SupportedProtocolVersion, version};

/// The ciphers for TLS 1.3.
const SUITES_13: &[(&str, CipherSuite)] = &[
    ("TLS_AES_256_GCM_SHA384", CipherSuite::TLS13_AES_256_GCM_SHA384),
    ("TLS_AES_128_GCM_SHA256", CipherSuite::TLS13_AES_128_GCM_SHA256),
    ("TLS_CHACHA20_POLY1305_SHA256", CipherSuite::TLS13_CHACHA20_POLY1305_SHA256),
];

/// The ciphers for TLS 1.2.
const SUITES_12: &[(&str, CipherSuite)] = &[
    ("ECDHE-ECDSA-AES256-GCM-SHA384", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-RSA-AES256-GCM-SHA384", CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-ECDSA-CHACHA20-POLY1305", CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("ECDHE-RSA-CHACHA20-POLY1305", CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
    ("ECDHE-ECDSA-AES128-GCM-SHA256", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("ECDHE-RSA-AES128-GCM-SHA256", CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
];

/// The aliases of OpenSSL that include some of these, each with the text that the names of its ciphers contain. Others
/// include none: `RSA` means the key exchange, for example, and `SHA256` a MAC, which these ciphers do not have.
const ALIASES: &[(&str, &str)] = &[
    ("ALL", ""),
    ("HIGH", ""),
    ("TLSv1.2", ""),
    ("ECDH", ""),
    ("ECDHE", ""),
    ("EECDH", ""),
    ("kECDHE", ""),
    ("kEECDH", ""),
    // Fedora's name for the policy of the system.
    ("PROFILE=SYSTEM", ""),
    ("aRSA", "-RSA-"),
    ("aECDSA", "ECDSA"),
    ("ECDSA", "ECDSA"),
    ("AES", "AES"),
    ("AESGCM", "AES"),
    ("FIPS", "AES"),
    ("AES128", "AES128"),
    ("AES256", "AES256"),
    ("CHACHA20", "CHACHA20"),
    ("SUITEB128", "ECDSA-AES"),
    ("SUITEB128ONLY", "ECDSA-AES128"),
    ("SUITEB192", "ECDSA-AES256"),
];

/// Whether a word of a cipher list includes the cipher of a name.
type Includes = fn(&str, &str) -> bool;

/// The versions in `tls-protocols`. Older versions than 1.2 are left out, as they are insecure.
pub fn versions(setting: &str) -> Result<Vec<&'static SupportedProtocolVersion>, TlsConfigError> {
    if setting.trim().is_empty() {
        return Ok(vec![&version::TLS13, &version::TLS12]);
    }
    let mut versions = Vec::new();
    for name in setting.split_ascii_whitespace() {
        match name.to_ascii_lowercase().as_str() {
            "tlsv1.3" => versions.push(&version::TLS13),
            "tlsv1.2" => versions.push(&version::TLS12),
            "tlsv1" | "tlsv1.1" => {}
            _ => return Err(unsupported("tls-protocols", name, "TLSv1.2 TLSv1.3")),
        }
    }
    if versions.is_empty() { Err(unsupported("tls-protocols", setting, "TLSv1.2 TLSv1.3")) } else { Ok(versions) }
}

/// The ciphers of `all` that `tls-ciphers` and `tls-ciphersuites` select, in the order of the settings. Each of
/// `versions` has at least one.
pub fn suites(
    ciphers: &str,
    ciphersuites: &str,
    versions: &[&'static SupportedProtocolVersion],
    all: &[SupportedCipherSuite],
) -> Result<Vec<SupportedCipherSuite>, TlsConfigError> {
    let named = |known: &[(&str, CipherSuite)], name: &str| {
        known.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, suite)| *suite)
    };
    let suites_13: Vec<CipherSuite> = match ciphersuites.trim() {
        "" => SUITES_13.iter().map(|(_, suite)| *suite).collect(),
        names => names.split(':').filter_map(|name| named(SUITES_13, name.trim())).collect(),
    };
    let is_allowed = |wanted: ProtocolVersion| versions.iter().any(|allowed| allowed.version == wanted);
    if suites_13.is_empty() && is_allowed(ProtocolVersion::TLSv1_3) {
        return Err(unsupported("tls-ciphersuites", ciphersuites, &names(SUITES_13)));
    }
    let suites_12 = select(ciphers);
    if suites_12.is_empty() && is_allowed(ProtocolVersion::TLSv1_2) {
        return Err(unsupported("tls-ciphers", ciphers, &names(SUITES_12)));
    }
    let find = |wanted: CipherSuite| all.iter().find(|suite| suite.suite() == wanted).copied();
    Ok(suites_13.into_iter().chain(suites_12).filter_map(find).collect())
}

/// The bits of security that `@SECLEVEL` in `tls-ciphers` demands of certificates. Any other command but `@STRENGTH` is an
/// error.
pub fn security_bits_min(ciphers: &str) -> Result<usize, TlsConfigError> {
    let mut bits = 0;
    for command in ciphers.split('@').skip(1).filter_map(|rest| rest.split([':', ',', ';', ' ', '!']).next()) {
        bits = match command {
            "STRENGTH" => bits,
            // All supported algorithms reach these.
            "SECLEVEL=0" | "SECLEVEL=1" | "SECLEVEL=2" => 0,
            "SECLEVEL=3" => 128,
            "SECLEVEL=4" => 192,
            "SECLEVEL=5" => 256,
            _ => return Err(unsupported("tls-ciphers", command, "@STRENGTH, and @SECLEVEL=0 to @SECLEVEL=5")),
        };
    }
    Ok(bits)
}

fn names(known: &[(&str, CipherSuite)]) -> String {
    known.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(":")
}

fn unsupported(setting: &'static str, found: &str, supported: &str) -> TlsConfigError {
    let (found, supported) = (found.to_owned(), supported.to_owned());
    TlsConfigProblem::NothingSupported { found, supported }.of(setting)
}

/// The ciphers of a list. Names of ciphers that Larder does not have select nothing.
fn select(list: &str) -> Vec<CipherSuite> {
    let list = if list.trim().is_empty() { "ALL" } else { list.trim() };
    let chosen = evaluate(list, includes);
    // A list such as `ECDHE+RSA` leaves nothing in OpenSSL's meaning, but what it asks for is clear.
    if chosen.is_empty() { evaluate(list, includes_by_name) } else { chosen }
}

fn includes(word: &str, cipher: &str) -> bool {
    word == cipher || ALIASES.iter().any(|&(alias, part)| alias == word && cipher.contains(part))
}

fn includes_by_name(word: &str, cipher: &str) -> bool {
    includes(word, cipher) || ["DEFAULT", "SECURE"].contains(&word) || cipher.split('-').any(|part| part == word)
}

/// Applies the rules of a list, as `ciphers(1)` of OpenSSL describes them.
fn evaluate(list: &str, is_included: Includes) -> Vec<CipherSuite> {
    // `DEFAULT` counts only at the start, and `!` needs no separator.
    let list = list.strip_prefix("DEFAULT").map_or_else(|| list.to_owned(), |rest| format!("ALL:{rest}"));
    let list = list.replace('!', ":!");
    // The ciphers that are not banned, in their order, and whether each is chosen.
    let mut ciphers: Vec<(&str, CipherSuite, bool)> =
        SUITES_12.iter().map(|&(name, suite)| (name, suite, false)).collect();
    let mut bans_128_bits = false;
    for rule in list.split([':', ',', ';', ' ']).filter(|rule| !rule.is_empty()) {
        let pattern = rule.strip_prefix(['!', '-', '+']).unwrap_or(rule);
        let matches = |name: &str| pattern.split('+').all(|word| is_included(word, name));
        match rule.chars().next() {
            Some('!') => ciphers.retain(|&(name, ..)| !matches(name)),
            Some('+') => ciphers.sort_by_key(|&(name, _, is_chosen)| is_chosen && matches(name)),
            Some('-') => {
                ciphers.sort_by_key(|&(name, _, is_chosen)| !(is_chosen && matches(name)));
                ciphers.iter_mut().for_each(|(name, _, is_chosen)| *is_chosen &= !matches(name));
            }
            Some('@') => match rule.strip_prefix("@SECLEVEL=") {
                Some(level) => bans_128_bits = matches!(level, "4" | "5"),
                None => ciphers.sort_by_key(|&(name, ..)| name.contains("AES128")),
            },
            _ => {
                ciphers.sort_by_key(|&(name, _, is_chosen)| !is_chosen && matches(name));
                ciphers.iter_mut().for_each(|(name, _, is_chosen)| *is_chosen |= matches(name));
            }
        }
    }
    ciphers.retain(|&(name, _, is_chosen)| is_chosen && !(bans_128_bits && name.contains("AES128")));
    ciphers.into_iter().map(|(_, suite, _)| suite).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(list: &str) -> Vec<&'static str> {
        let name = |suite: CipherSuite| SUITES_12.iter().find(|(_, known)| *known == suite).unwrap().0;
        select(list).into_iter().map(name).collect()
    }

    /// The expected lists are those of `openssl ciphers -tls1_2 -s LIST`, without ciphers that rustls does not have.
    #[test]
    fn cipher_lists_have_openssls_meaning() {
        assert_eq!(selected("").len(), 6);
        assert_eq!(selected("DEFAULT:!MEDIUM:!aNULL").len(), 6);
        assert_eq!(
            selected("ECDHE-RSA-AES128-GCM-SHA256:ECDHE-RSA-AES256-GCM-SHA384:DES-CBC3-SHA"),
            ["ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-RSA-AES256-GCM-SHA384"]
        );
        assert_eq!(selected("HIGH:!AES:!aECDSA"), ["ECDHE-RSA-CHACHA20-POLY1305"]);
        assert_eq!(selected("aRSA+AESGCM:+AES256"), ["ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-RSA-AES256-GCM-SHA384"]);
        assert!(selected("RC4-SHA").is_empty());
    }

    #[test]
    fn aliases_and_rules_have_openssls_meaning() {
        // The digits are positions in `SUITES_12`.
        for (list, expected) in [
            ("ECDH+AESGCM:!aNULL", "0145"),
            ("FIPS", "0145"),
            ("ALL:!COMPLEMENTOFDEFAULT", "012345"),
            ("HIGH:!RSA", "012345"),
            ("HIGH:!SHA256:!SHA384", "012345"),
            ("ALL:!TLSv1:!SSLv3:!DH:!EDH", "012345"),
            ("aRSA:DEFAULT", "135"),
            ("ALL!aRSA", "024"),
            ("AES128:ALL:@STRENGTH", "012345"),
            ("ALL:-aRSA:ALL", "024135"),
            ("ALL:-AES128:-CHACHA20:AES256:ALL", "012345"),
            ("DEFAULT:+aECDSA", "135024"),
            ("ALL:@SECLEVEL=4", "0123"),
            ("kRSA", ""),
        ] {
            let expected: Vec<_> = expected.bytes().map(|digit| SUITES_12[usize::from(digit - b'0')].0).collect();
            assert_eq!(selected(list), expected, "{list}");
        }
    }

    #[test]
    fn a_list_that_selects_nothing_is_matched_against_the_names() {
        assert_eq!(selected("ECDHE+RSA+SHA384"), ["ECDHE-RSA-AES256-GCM-SHA384"]);
    }

    #[test]
    fn only_the_allowed_versions_need_a_cipher() {
        assert!(suites("AES256-SHA", "", &[&version::TLS13], &[]).is_ok());
        assert!(suites("AES256-SHA", "", &[&version::TLS13, &version::TLS12], &[]).is_err());
    }

    #[test]
    fn unsupported_versions_are_named() {
        assert_eq!(versions("TLSv1.1 TLSv1.2").unwrap(), [&version::TLS12]);
        for setting in ["TLSv1", "SSLv3"] {
            let error = versions(setting).unwrap_err().to_string();
            assert!(error.starts_with(&format!("tls-protocols: found '{setting}'")), "{error}");
        }
    }
}
