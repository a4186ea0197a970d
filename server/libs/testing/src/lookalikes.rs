//! Words that are easily confused, for tests that compare a collection with a model.
//!
//! They share prefixes or suffixes, and have every length from 0 to [`LENGTH_MAX`]. Some are numbers, each in several
//! spellings. Words are identified by number, so a test that draws numbers below a small limit sees the same words
//! repeatedly. The tests of running servers use them, too.

/// The length of the longest word.
pub const LENGTH_MAX: usize = 300;

/// The number of ways to build a word of a given length.
const FORMS: usize = 6;

/// The number of words. A few of them are equal.
pub const COUNT: usize = FORMS * (LENGTH_MAX + 1);

/// Words below this number have at most 58 bytes, so they fit the compact encodings with the default limits.
pub const SHORT_COUNT: usize = FORMS * 11;

const PATTERN: &[u8; 8] = b"a1b2c3d4";

const NUMBERS: [i64; 20] = [
    7,
    i64::from_le_bytes(*PATTERN),
    0,
    -1,
    10,
    127,
    128,
    -128,
    4095,
    4096,
    -4097,
    32_768,
    -8_388_609,
    2_147_483_648,
    281_474_976_710_656,
    100_000_000_000_000_000,
    i64::MAX,
    i64::MIN,
    i64::MAX - 1,
    i64::MIN + 1,
];

/// The number of ways to misspell an integer, so that the text is not its canonical form.
const SPELLINGS: usize = 13;

/// The word with this number. Numbers from [`COUNT`] on start over.
pub fn word(number: usize) -> Vec<u8> {
    // The first length is 8, then 13, 18 and so on until all lengths were used.
    let turn = number / FORMS % (LENGTH_MAX + 1);
    let length = (PATTERN.len() + 5 * turn) % (LENGTH_MAX + 1);
    match number % FORMS {
        0 => ending(length),
        1 => (0..length).map(letter).collect(),
        // The pattern repeated, so that the word ends with its last byte.
        2 => (0..length).map(|place| PATTERN[(7 * length + place) % PATTERN.len()]).collect(),
        3 => {
            let mut word = ending(length);
            if let Some(byte) = word.get_mut(length / 3) {
                *byte = b'.';
            }
            word
        }
        4 => NUMBERS[turn % NUMBERS.len()].to_string().into_bytes(),
        _ => misspelled(NUMBERS[turn / SPELLINGS % NUMBERS.len()], turn % SPELLINGS),
    }
}

/// The last bytes of one long text that ends with [`PATTERN`].
fn ending(length: usize) -> Vec<u8> {
    let text: Vec<u8> = (0..LENGTH_MAX - PATTERN.len()).map(letter).chain(*PATTERN).collect();
    text[LENGTH_MAX - length..].to_vec()
}

fn letter(place: usize) -> u8 {
    b'a' + (place * place / 3 % 26) as u8
}

/// A text that looks like an integer but must stay a text.
fn misspelled(number: i64, spelling: usize) -> Vec<u8> {
    let (sign, digits) = (if number < 0 { "-" } else { "" }, number.unsigned_abs());
    let text = match spelling {
        0 => format!("{sign}00{digits}"),
        1 => format!("+{digits}"),
        // The binary form of an integer.
        2 => return number.to_le_bytes().to_vec(),
        3 => format!(" {number}"),
        4 => format!("{number} "),
        5 => format!("-0{digits}"),
        6 => format!("{number}.0"),
        7 => format!("{number}e3"),
        8 => format!("{sign}{digits:021}"),
        9 => format!("{number}0000000000000000000"),
        10 => format!("{number}\0"),
        11 => format!("{sign}{digits:#x}"),
        _ => format!("-{number}"),
    };
    text.into_bytes()
}
