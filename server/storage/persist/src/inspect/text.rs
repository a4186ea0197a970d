//! Formats numbers, keys and tables for people.

use larder_base::quote::push_quoted;

/// Longer keys are truncated.
const KEY_SHOWN: usize = 60;

/// A number with a comma between groups of three digits.
pub(super) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// A part of a total, in percent.
pub(super) fn share(part: u64, whole: u64) -> String {
    if whole == 0 { "-".to_owned() } else { format!("{:.1} %", part as f64 * 100.0 / whole as f64) }
}

/// A key in quotes, truncated if it is long.
pub(super) fn key_text(key: &[u8]) -> String {
    let mut text = Vec::new();
    push_quoted(&mut text, &key[..key.len().min(KEY_SHOWN)]);
    let mut text = String::from_utf8_lossy(&text).into_owned();
    if key.len() > KEY_SHOWN {
        text += &format!("... ({} bytes)", key.len());
    }
    text
}

/// A key as a member of a JSON object: `name` with the text if it is valid UTF-8, else `name_hex` with hex digits.
pub(super) fn key_member(name: &str, key: &[u8]) -> (String, String) {
    match str::from_utf8(key) {
        Ok(text) => (name.to_owned(), text.to_owned()),
        Err(_) => (format!("{name}_hex"), key.iter().map(|byte| format!("{byte:02x}")).collect()),
    }
}

/// Rows below a header. The first `names` columns are left-aligned, the others right-aligned.
pub(super) fn table(head: &[&str], names: usize, rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.chain([head[column].chars().count()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let line = |cells: Vec<&str>| {
        let mut line = String::from(" ");
        for (column, (cell, &width)) in cells.into_iter().zip(&widths).enumerate() {
            line += &if column < names { format!(" {cell:width$} ") } else { format!(" {cell:>width$} ") };
        }
        line.trim_end().to_owned() + "\n"
    };
    let mut out = line(head.to_vec());
    rows.iter().for_each(|row| out += &line(row.iter().map(String::as_str).collect()));
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped() {
        for (number, text) in [(0, "0"), (999, "999"), (1000, "1,000"), (12_345_678, "12,345,678")] {
            assert_eq!(grouped(number), text);
        }
    }

    #[test]
    fn keys_are_escaped_and_truncated() {
        assert_eq!(key_text(b"a\x1b[2J"), r#""a\x1b[2J""#);
        assert!(key_text(&[b'k'; 100]).ends_with("k\"... (100 bytes)"));
        assert_eq!(key_member("key", b"a\"b"), ("key".to_owned(), "a\"b".to_owned()));
        assert_eq!(key_member("key", b"\xff\x00"), ("key_hex".to_owned(), "ff00".to_owned()));
    }

    #[test]
    fn columns_line_up() {
        let rows = [vec!["hash".to_owned(), "1".to_owned()], vec!["x".to_owned(), "1,000".to_owned()]];
        assert_eq!(table(&["type", "keys"], 1, &rows), "  type   keys\n  hash      1\n  x     1,000\n");
    }
}
