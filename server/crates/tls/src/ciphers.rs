//! The protocol versions and ciphers that the settings select, in the notation of OpenSSL.

use crate::error::{TlsConfigError, TlsConfigProblem};
use rustls::{CipherSuite, SupportedCipherSuite, SupportedProtocolVersion, version};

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

/// Names of OpenSSL that include all of these.
const ALL: &[&str] = &["ALL", "DEFAULT", "HIGH", "SECURE", "TLSv1.2", "COMPLEMENTOFDEFAULT"];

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

/// The ciphers of `all` that `tls-ciphers` and `tls-ciphersuites` select, in the order of the settings.
pub fn suites(
    ciphers: &str,
    ciphersuites: &str,
    all: &[SupportedCipherSuite],
) -> Result<Vec<SupportedCipherSuite>, TlsConfigError> {
    let named = |known: &[(&str, CipherSuite)], name: &str| {
        known.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, suite)| *suite)
    };
    let suites_13: Vec<CipherSuite> = match ciphersuites.trim() {
        "" => SUITES_13.iter().map(|(_, suite)| *suite).collect(),
        names => names.split(':').filter_map(|name| named(SUITES_13, name.trim())).collect(),
    };
    if suites_13.is_empty() {
        return Err(unsupported("tls-ciphersuites", ciphersuites, &names(SUITES_13)));
    }
    let suites_12 = select(ciphers);
    if suites_12.is_empty() {
        return Err(unsupported("tls-ciphers", ciphers, &names(SUITES_12)));
    }
    let find = |wanted: CipherSuite| all.iter().find(|suite| suite.suite() == wanted).copied();
    Ok(suites_13.into_iter().chain(suites_12).filter_map(find).collect())
}

fn names(known: &[(&str, CipherSuite)]) -> String {
    known.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(":")
}

fn unsupported(setting: &'static str, found: &str, supported: &str) -> TlsConfigError {
    let (found, supported) = (found.to_owned(), supported.to_owned());
    TlsConfigProblem::NothingSupported { found, supported }.of(setting)
}

/// Evaluates a cipher list of OpenSSL. Names of ciphers that Larder does not have select nothing.
fn select(list: &str) -> Vec<CipherSuite> {
    let list = if list.trim().is_empty() { "ALL" } else { list };
    let (mut chosen, mut banned) = (Vec::new(), Vec::new());
    for item in list.split([':', ',', ' ']).filter(|item| !item.is_empty() && !item.starts_with('@')) {
        let (action, pattern) = match item.as_bytes()[0] {
            action @ (b'!' | b'-' | b'+') => (action, &item[1..]),
            _ => (b' ', item),
        };
        let matching: Vec<CipherSuite> =
            SUITES_12.iter().filter(|(name, _)| matches(name, pattern)).map(|(_, suite)| *suite).collect();
        match action {
            b'!' => banned.extend(matching),
            b'-' => chosen.retain(|suite| !matching.contains(suite)),
            b'+' => chosen.sort_by_key(|suite| matching.contains(suite)),
            _ => {
                for suite in matching {
                    if !chosen.contains(&suite) {
                        chosen.push(suite);
                    }
                }
            }
        }
    }
    chosen.retain(|suite| !banned.contains(suite));
    chosen
}

/// Whether a cipher has all parts of a pattern, such as `ECDHE+AESGCM`.
fn matches(cipher: &str, pattern: &str) -> bool {
    let has_part = |part: &str| {
        let is_in = |text: &str| cipher.split('-').any(|own| own == text);
        ALL.contains(&part)
            || cipher == part
            || is_in(part)
            || match part {
                "AES" => cipher.contains("AES"),
                "AESGCM" => is_in("GCM"),
                "kECDHE" | "kEECDH" | "EECDH" => true,
                "aRSA" => is_in("RSA"),
                "aECDSA" => is_in("ECDSA"),
                _ => false,
            }
    };
    pattern.split('+').all(has_part)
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
    fn unsupported_versions_are_named() {
        assert_eq!(versions("TLSv1.1 TLSv1.2").unwrap(), [&version::TLS12]);
        for setting in ["TLSv1", "SSLv3"] {
            let error = versions(setting).unwrap_err().to_string();
            assert!(error.starts_with(&format!("tls-protocols: found '{setting}'")), "{error}");
        }
    }
}
