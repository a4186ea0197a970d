//! MySQL's `latin1`, which is Windows-1252 with a character for every byte.

use encoding_rs::WINDOWS_1252;

pub fn decode(bytes: &[u8]) -> String {
    WINDOWS_1252.decode_without_bom_handling(bytes).0.into_owned()
}

/// `None` if `latin1` lacks one of the characters.
pub fn encode(text: &str) -> Option<Vec<u8>> {
    let (bytes, _, lacks_character) = WINDOWS_1252.encode(text);
    (!lacks_character).then(|| bytes.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_has_a_character_of_its_own() {
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(encode(&decode(&bytes)), Some(bytes));
        assert_eq!(decode("é€".as_bytes()), "Ã©â‚¬");
        assert_eq!(encode("я"), None);
    }
}
