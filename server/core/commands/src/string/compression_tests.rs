//! Commands reply the same whether or not the strings that they use are compressed.

use larder_pipeline::testing::TestClient;
use larder_store::{CandidateChoice, CompressionDictionary, CompressionScope, CompressionWalk, Decompressor, Store};
use std::sync::Arc;

/// A toy algorithm that inverts all bits.
struct InvertedBits;

impl Decompressor for InvertedBits {
    fn decompress(&self, compressed: &[u8], plain: &mut [u8]) -> bool {
        plain.copy_from_slice(&invert(compressed));
        true
    }
}

fn invert(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().map(|byte| !byte).collect()
}

fn compress_all(store: &Store, dictionary: &Arc<CompressionDictionary>) {
    let (mut walk, context) = (CompressionWalk::new(CompressionScope::All), store.context(0));
    while let Some(copies) = walk.step(store, context, |_| CandidateChoice::Copy) {
        for plain in copies {
            assert!(store.install_compressed(&plain, dictionary, &invert(plain.bytes()), context));
        }
    }
}

/// `$` stands for the value of `k`.
const REQUESTS: [&str; 27] = [
    "GET k",
    "MGET k k",
    "STRLEN k",
    "GETRANGE k 1 -2",
    "GETEX k EX 1000",
    "GETDEL k",
    "SET k new GET",
    "SET k new IFEQ $",
    "DIGEST k",
    "DUMP k",
    "OBJECT ENCODING k",
    "APPEND k 0",
    "SETRANGE k 1 0",
    "SETBIT k 7 0",
    "GETBIT k 10",
    "BITCOUNT k 1 -1",
    "BITPOS k 1",
    "BITOP NOT other k",
    "BITFIELD_RO k GET u8 4 GET i16 9",
    "INCR k",
    "INCRBYFLOAT k 1",
    "LCS k short LEN",
    "PFADD k element",
    "COPY k other",
    "RENAME k other",
    "SORT list BY nosort GET *",
    "PEXPIRE k 1000000",
];

#[test]
fn compressed_strings_look_like_plain_ones() {
    let dictionary = CompressionDictionary::new(Box::new(InvertedBits));
    let (mut plain, mut compressed) = (TestClient::new(), TestClient::new());
    let long = |len: usize| (0..len).map(|at| char::from(b'a' + (at % 23) as u8)).collect::<String>();
    for value in ["1.5".to_owned(), long(300), long(5_000)] {
        for request in REQUESTS {
            let setup = ["DEL other list", "RPUSH list k", "SET short abc", "SET k $"];
            let checks = ["MGET k other", "OBJECT ENCODING k", "OBJECT ENCODING other"];
            for line in setup.into_iter().chain([request]).chain(checks) {
                let filled = line.replace('$', &value);
                let words: Vec<&[u8]> = filled.split(' ').map(str::as_bytes).collect();
                compress_all(&compressed.node.store, &dictionary);
                assert!(plain.call(&words) == compressed.call(&words), "{line} with {request}, {} bytes", value.len());
            }
        }
    }
    assert!(dictionary.usage().values > 0);
}
