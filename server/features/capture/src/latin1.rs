//! MySQL's `latin1`, which is Windows-1252 with a character for every byte.

/// The characters of the bytes `0x80` to `0x9f`. The other bytes are their code points.
const HIGH: [char; 32] = [
    '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}', '\u{90}', '‘', '’',
    '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
];

pub fn decode(bytes: &[u8]) -> String {
    let character = |&byte: &u8| match byte {
        0x80..=0x9f => HIGH[usize::from(byte - 0x80)],
        _ => char::from(byte),
    };
    bytes.iter().map(character).collect()
}

/// `None` if `latin1` lacks one of the characters.
pub fn encode(text: &str) -> Option<Vec<u8>> {
    let byte = |character: char| match HIGH.iter().position(|high| *high == character) {
        Some(at) => Some(0x80 + at as u8),
        None => u8::try_from(character).ok(),
    };
    text.chars().map(byte).collect()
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
