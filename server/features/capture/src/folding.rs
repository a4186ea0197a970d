//! Reduces a text to what no usual collation ignores. Two texts that one takes for equal have the same *fold*.
//!
//! Only the letters are folded for which that is known. A test compares them with the weights of MariaDB's and MySQL's
//! collations. Those of PostgreSQL follow the same Unicode Collation Algorithm.

use unicode_normalization::UnicodeNormalization;

/// The letters and digits of a text, in lower case and without accents. `None` if it has a character that may be equal
/// to anything.
pub fn fold(text: &str) -> Option<String> {
    // Older collations take all characters with four bytes for equal, so only those can be folded that are left out.
    if text.chars().any(|character| character.len_utf8() == 4 && !is_ignored(character)) {
        return None;
    }
    let mut folded = String::new();
    for character in text.nfkd().flat_map(char::to_lowercase) {
        match character {
            // `ß` is `s` in some collations, and `ss` in others.
            's' | 'ß' if folded.ends_with('s') => {}
            'ß' => folded.push('s'),
            'æ' => folded.push_str("ae"),
            'œ' => folded.push_str("oe"),
            'ð' | 'đ' => folded.push('d'),
            'ħ' => folded.push('h'),
            'ı' => folded.push('i'),
            'ł' => folded.push('l'),
            'ø' => folded.push('o'),
            'ς' => folded.push('σ'),
            'ґ' => folded.push('г'),
            _ if is_ignored(character) => {}
            // Katakana are equal to hiragana.
            'ァ'..='ヶ' => folded.extend(char::from_u32(u32::from(character) - 0x60).filter(|it| !is_ignored(*it))),
            _ if is_distinct(character) => folded.push(character),
            _ => return None,
        }
    }
    Some(folded)
}

/// Whether a character equals no letter but itself and its forms with accents.
fn is_distinct(character: char) -> bool {
    matches!(
        character,
        '0'..='9' | 'a'..='z' | 'þ' | 'α'..='ω' | 'а'..='џ' | 'ぁ'..='ゖ'
            // Hebrew, Arabic, Devanagari and Thai
            | '\u{5d0}'..='\u{5ea}' | '\u{627}'..='\u{63a}' | '\u{641}'..='\u{64a}'
            | '\u{905}'..='\u{939}' | '\u{e01}'..='\u{e2e}'
            // The parts of Korean syllables, and Chinese characters
            | '\u{1100}'..='\u{1112}' | '\u{1161}'..='\u{1175}' | '\u{11a8}'..='\u{11c2}' | '\u{4e00}'..='\u{9fff}'
    )
}

/// Whether a character is left out, with all that it may be equal to.
fn is_ignored(character: char) -> bool {
    // Each of these has a small or final form.
    const WITH_TWO_FORMS: &str = "ぁあぃいぅうぇえぉおっつゃやゅゆょよゎわゕかゖけךכםמןנףפץצ";
    character.is_ascii() && !character.is_ascii_alphanumeric()
        || matches!(
            character,
            // Accents, and the signs of vowels and tones
            '\u{300}'..='\u{344}' | '\u{5b0}'..='\u{5c7}' | '\u{621}' | '\u{64b}'..='\u{655}' | '\u{901}'..='\u{903}'
                | '\u{93c}'..='\u{94d}' | '\u{e30}'..='\u{e3a}' | '\u{e40}'..='\u{e4e}' | '\u{3099}' | '\u{309a}' | 'ー'
                // Punctuation, symbols and emoji
                | '¡'..='¿' | '×' | '÷' | '\u{200b}'..='\u{205e}' | '€' | '\u{2600}'..='\u{2767}' | '、' | '。'
                | '〈'..='】' | '・' | '\u{fe0f}' | '\u{1f300}'..='\u{1faff}'
        )
        || !character.is_ascii() && WITH_TWO_FORMS.contains(character)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_word_have_one_fold() {
        for texts in [
            "Café cafe CAFE\u{301} ｃａｆｅ",
            "Straße strase STRASSE",
            "Ёлка елка",
            "さくら サクラ ｻｸﾗ",
            "O’Neil oneil",
        ] {
            let folds: Vec<_> = texts.split(' ').map(fold).collect();
            assert!(folds.iter().all(|it| it.is_some() && *it == folds[0]), "{folds:?}");
        }
        assert_ne!(fold("東京"), fold("京都"));
        assert_eq!(["ⓐ", "\u{363}", "٣"].map(fold), [Some("a".to_owned()), None, None]);
    }

    /// The analysis narrows by `lower(column)` and `upper(column)`.
    #[test]
    fn case_does_not_matter() {
        for character in '\0'..=char::MAX {
            let forms = [character.to_string(), character.to_lowercase().collect(), character.to_uppercase().collect()];
            let mut folds: Vec<String> = forms.iter().filter_map(|text| fold(text)).collect();
            folds.dedup();
            assert!(folds.len() <= 1, "{character}");
        }
    }
}
