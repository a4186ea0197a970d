//! The features of Redis 8 that Larder does not have, by the names of their commands.

/// Each feature with its commands. A name that ends in a dot is a prefix.
const FEATURES: &[(&str, &str)] = &[
    ("search", "FT. _FT."),
    ("time series", "TS."),
    ("cuckoo filters", "CF."),
    ("count-min sketches", "CMS."),
    ("top-k sketches", "TOPK."),
    ("t-digest sketches", "TDIGEST."),
    ("vector sets", "VADD VCARD VDIM VEMB VGETATTR VINFO VISMEMBER VLINKS VRANDMEMBER VRANGE VREM VSETATTR VSIM"),
    (
        "arrays",
        "ARCOUNT ARDEL ARDELRANGE ARGET ARGETRANGE ARGREP ARINFO ARINSERT ARLASTITEMS ARLEN ARMGET ARMSET ARNEXT AROP \
         ARRING ARSCAN ARSEEK ARSET",
    ),
];

/// The feature to which an unknown command belongs.
pub fn of_command(name: &[u8]) -> Option<&'static str> {
    let stem = name.split_inclusive(|byte| *byte == b'.').next()?;
    let has_it = |names: &str| names.split(' ').any(|known| known.as_bytes().eq_ignore_ascii_case(stem));
    FEATURES.iter().find(|(_, names)| has_it(names)).map(|(feature, _)| *feature)
}

#[cfg(test)]
mod tests {
    use crate::testing::TestClient;

    #[test]
    fn errors_name_the_missing_feature() {
        let mut client = TestClient::new();
        for (name, hint) in [
            ("FT.CREATE", " (Larder does not have search)"),
            ("ts.add", " (Larder does not have time series)"),
            ("VSIM", " (Larder does not have vector sets)"),
            ("arring", " (Larder does not have arrays)"),
            ("ARRINGS", ""),
            ("FT", ""),
        ] {
            let expected = format!("-ERR unknown command '{name}', with args beginning with: 'k'{hint}");
            client.check(&format!("{name} k"), &expected);
        }
    }
}
