//! Fuzzes the request parser with arbitrary bytes, split at arbitrary positions. It must not panic, and the
//! result must not depend on the splits.

#![no_main]

use larder::internals::{Parsed, Parser, RequestLimits};
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;

/// A low limit, so that the fuzzer reaches both sides of it.
const BULK_LEN_MAX: usize = 100_000;

/// This byte repeats the next one many times, so that a short input can exceed the limit for lines.
const REPEAT: u8 = 0xFE;
const REPEATS: usize = 33_000;

/// Expanded size from which bytes are no longer repeated.
const BYTES_MAX: usize = 400_000;

#[derive(Debug, PartialEq)]
enum Item {
    Words(Vec<Vec<u8>>),
    Line(Vec<u8>),
    Malformed(Vec<u8>),
    /// The number of bytes of an incomplete request.
    Rest(usize),
}

fuzz_target!(|input: &[u8]| {
    let _ = run(Unstructured::new(input));
});

fn run(mut input: Unstructured<'_>) -> Result<()> {
    let limits = RequestLimits { bulk_len_max: BULK_LEN_MAX, logged_in: input.arbitrary()? };
    let mut cuts = Vec::new();
    for _ in 0..input.int_in_range(0..=8)? {
        cuts.push(input.arbitrary::<u16>()? as usize * input.int_in_range(1..=8)?);
    }
    cuts.sort_unstable();
    let bytes = expand(input.take_rest());
    assert_eq!(feed(&bytes, &cuts, limits), feed(&bytes, &[], limits));
    Ok(())
}

fn expand(packed: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut packed = packed.iter();
    while let Some(&byte) = packed.next() {
        match packed.as_slice().first() {
            Some(&repeated) if byte == REPEAT && bytes.len() < BYTES_MAX => {
                bytes.extend(std::iter::repeat_n(repeated, REPEATS));
                packed.next();
            }
            _ => bytes.push(byte),
        }
    }
    bytes
}

/// Passes the bytes up to each split to the parser, as a connection does, and finally all of them.
fn feed(bytes: &[u8], cuts: &[usize], limits: RequestLimits) -> Vec<Item> {
    let mut parser = Parser::default();
    let mut seen = Vec::new();
    let mut start = 0;
    for &cut in cuts.iter().chain([&bytes.len()]) {
        let buffer = &bytes[..cut.min(bytes.len())];
        loop {
            let end = match parser.parse(buffer, start, limits) {
                Ok(Parsed::Request { end }) => {
                    let word = |span: &larder::internals::Span| {
                        buffer[start + span.start as usize..][..span.len as usize].to_vec()
                    };
                    seen.push(Item::Words(parser.words().iter().map(word).collect()));
                    end
                }
                Ok(Parsed::Inline { from, to, end }) => {
                    seen.push(Item::Line(buffer[from..to].to_vec()));
                    end
                }
                Ok(Parsed::Empty { end }) => end,
                Ok(Parsed::Incomplete { missing }) => {
                    assert!(missing > 0, "an incomplete request must be missing bytes");
                    break;
                }
                Err(malformed) => {
                    seen.push(Item::Malformed(malformed.wire().to_vec()));
                    return seen;
                }
            };
            assert!(end > start && end <= buffer.len(), "a request consumes bytes within the buffer");
            start = end;
            parser.begin();
        }
    }
    seen.push(Item::Rest(bytes.len() - start));
    seen
}
