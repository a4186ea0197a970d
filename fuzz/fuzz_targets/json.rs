//! Fuzzes JSON documents, paths and edits. The input is a document as text or CBOR, a value and paths, with NUL between
//! them. The first byte of a path chooses the edit.
//!
//! Every document must survive a round trip through its text, and an edit that fails must change nothing.

#![no_main]

use larder_json::{Arithmetic, Budget, Condition, Document, Error, Format, Path};
use libfuzzer_sys::fuzz_target;

/// Edits of many matches multiply a document's size.
const DOCUMENT_BYTES_MAX: usize = 1 << 16;

fuzz_target!(|input: &[u8]| {
    if let Ok(document) = Document::from_cbor(input) {
        check(&document);
    }
    let mut parts = input.split(|&byte| byte == 0);
    let Some(Ok(mut document)) = parts.next().map(Document::parse) else { return };
    let operand = parts.next().unwrap_or(b"1");
    let value = Document::parse(operand).unwrap_or_default();
    check(&document);
    for (&choice, path) in parts.filter_map(<[u8]>::split_first).take(8) {
        let budget = Budget::default();
        let path = Path::new(path, &budget);
        let before = document.to_text();
        if edit(&mut document, choice, &path, &value, operand).is_err() {
            assert_eq!(document.to_text(), before);
        }
        if document.heap_bytes() > DOCUMENT_BYTES_MAX {
            return;
        }
        check(&document);
    }
});

fn check(document: &Document) {
    let text = document.to_text();
    assert_eq!(Document::parse_stored(&text).expect("a document's text is JSON").to_text(), text);
}

fn edit(document: &mut Document, choice: u8, path: &Path<'_>, value: &Document, operand: &[u8]) -> Result<(), Error> {
    let index = i64::from(choice / 16) - 8;
    let values = std::slice::from_ref(value);
    match choice % 16 {
        0 => document.set(path, value, Condition::Always).map(drop),
        1 => document.set(path, value, Condition::IfMissing).map(drop),
        2 => document.merge(path, value).map(drop),
        3 => document.delete(path).map(drop),
        4 => document.clear(path).map(drop),
        5 => document.toggle(path).map(drop),
        6 => document.calculate(path, Arithmetic::Add, operand).map(drop),
        7 => document.calculate(path, Arithmetic::Power, operand).map(drop),
        8 => document.append_to_strings(path, operand).map(drop),
        9 => document.append_to_arrays(path, values).map(drop),
        10 => document.insert_into_arrays(path, index, values).map(drop),
        11 => document.pop_from_arrays(path, index).map(drop),
        12 => document.trim_arrays(path, index % 3, index).map(drop),
        13 => document.root().select(path).map(drop),
        _ => Format::default().write_paths(document.root(), std::slice::from_ref(path), &mut Vec::new(), usize::MAX),
    }
}
