//! Builds the text of `INFO`: sections, fields and human-readable sizes.

use crate::field_value::{FieldValue, TwoDecimals};

/// Room for the default sections.
const USUAL_BYTES: usize = 8192;

/// The text of `INFO` under construction.
pub struct InfoText {
    pub text: String,
}

impl Default for InfoText {
    fn default() -> InfoText {
        InfoText { text: String::with_capacity(USUAL_BYTES) }
    }
}

impl InfoText {
    /// Starts a section. An empty line separates it from the previous one.
    pub fn section(&mut self, name: &str) {
        let gap = if self.text.is_empty() { "" } else { "\r\n" };
        self.text.extend([gap, "# ", name, "\r\n"]);
    }

    pub fn put(&mut self, name: &str, value: impl FieldValue) {
        self.text.push_str(name);
        self.end_field(&value);
    }

    /// Adds fields with constant values, for features that Larder does not have.
    pub fn put_all(&mut self, fields: &[(&str, &str)]) {
        for &(name, value) in fields {
            self.text.push_str(name);
            self.text.push(':');
            self.text.push_str(value);
            self.text.push_str("\r\n");
        }
    }

    /// Adds a number of bytes, and the same in human-readable form with the suffix `_human`.
    pub fn put_bytes(&mut self, name: &str, bytes: u64) {
        self.put(name, bytes);
        self.text.push_str(name);
        self.put("_human", human(bytes));
    }

    /// Adds what follows the name of a field.
    fn end_field(&mut self, value: &dyn FieldValue) {
        self.text.push(':');
        value.append_to(&mut self.text);
        self.text.push_str("\r\n");
    }
}

/// Formats a number of bytes as Redis does: `512B`, `1.50K`, `3.00G`.
pub fn human(bytes: u64) -> String {
    let units = [(1u64 << 50, "P"), (1 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    let mut text = String::with_capacity(8);
    match units.into_iter().find(|(size, _)| bytes >= *size) {
        Some((size, unit)) => TwoDecimals(bytes as f64 / size as f64, unit).append_to(&mut text),
        None => {
            bytes.append_to(&mut text);
            text.push('B');
        }
    }
    text
}

/// The ratio of two numbers, or 0 if the second one is 0.
pub fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_human_readable() {
        for (bytes, text) in [(0, "0B"), (1023, "1023B"), (1024, "1.00K"), (1 << 20, "1.00M"), (3 << 29, "1.50G")] {
            assert_eq!(human(bytes), text);
        }
    }

    #[test]
    fn sections_are_separated_by_an_empty_line() {
        let mut fields = InfoText::default();
        fields.section("One");
        fields.put("a", 1);
        fields.section("Two");
        fields.put_bytes("b", 2048);
        assert_eq!(fields.text, "# One\r\na:1\r\n\r\n# Two\r\nb:2048\r\nb_human:2.00K\r\n");
    }
}
