//! Admits clients whose server name (SNI) is no host name, such as `cache.example:6379` or `redis.1`.
//!
//! A node has one certificate and ignores the name, as Redis does. But rustls refuses an invalid one, and has no option
//! for that. So [`hide`] gives the extension a type that rustls skips. Both ends authenticate the bytes that the client
//! has sent, so [`restored`] undoes this wherever the transcript is hashed or verified. Whoever makes the same change on
//! the network goes unnoticed, and achieves nothing else. Handshakes with a valid name, or with none, are not touched.

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::ring::ALL_CIPHER_SUITES;
use rustls::pki_types::ServerName;
use rustls::{CipherSuiteCommon, SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};
use std::borrow::Cow;
use std::sync::LazyLock;

/// The type of a record with handshake messages, which is the first byte of a connection.
pub const HANDSHAKE: u8 = 0x16;
const CLIENT_HELLO: u8 = 1;

/// The type of the extension, and one that is reserved for private use (RFC 8446, section 11).
const SERVER_NAME: [u8; 2] = [0, 0];
const HIDDEN: [u8; 2] = [0xff, 0x4c];

/// The type, the length, the version and the random bytes of a hello.
const HELLO_HEAD_BYTES: usize = 38;

/// The ciphers of ring, with hash functions that see the original hello.
pub static CIPHER_SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
    let common = |plain: &CipherSuiteCommon| {
        let hash_provider: &'static TranscriptHash = Box::leak(Box::new(TranscriptHash(plain.hash_provider)));
        CipherSuiteCommon { hash_provider, ..*plain }
    };
    let wrap = |suite: SupportedCipherSuite| match suite {
        SupportedCipherSuite::Tls12(plain) => SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
            common: common(&plain.common),
            ..*plain
        }))),
        SupportedCipherSuite::Tls13(plain) => SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
            common: common(&plain.common),
            ..*plain
        }))),
    };
    ALL_CIPHER_SUITES.iter().copied().map(wrap).collect()
});

/// Takes a vector whose length has `width` bytes from the start of `rest`.
fn vector<'a>(rest: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let len = rest.split_off(..width)?.iter().fold(0_usize, |len, byte| len * 256 + usize::from(*byte));
    rest.split_off(..len)
}

/// The offset of an extension of this type with an invalid name, if the bytes start with a hello that has one.
fn find(hello: &[u8], wanted: [u8; 2]) -> Option<usize> {
    let mut rest = hello.get(HELLO_HEAD_BYTES..).filter(|_| hello[0] == CLIENT_HELLO)?;
    // The session, the ciphers and the compression methods.
    for width in [1, 2, 1] {
        vector(&mut rest, width)?;
    }
    // The end of the extensions may be cut off, or other messages may follow it.
    let (len, mut rest) = rest.split_first_chunk::<2>()?;
    let end = hello.len() - rest.len() + usize::from(u16::from_be_bytes(*len));
    while hello.len() - rest.len() < end {
        let at = hello.len() - rest.len();
        let kind = rest.split_off(..2)?;
        let mut content = vector(&mut rest, 2)?;
        if kind == wanted {
            let mut host = vector(&mut content, 2)?.strip_prefix(&[0])?;
            return ServerName::try_from(vector(&mut host, 2)?).is_err().then_some(at);
        }
    }
    None
}

/// Hides an invalid name in the complete records that a server has received. A second call changes nothing.
pub fn hide(records: &mut [u8]) {
    let mut start = 0;
    while let Some(&[kind, _, _, high, low]) = records.get(start..start + 5) {
        let end = start + 5 + usize::from(u16::from_be_bytes([high, low]));
        if kind == HANDSHAKE
            && let Some(hello) = records.get_mut(start + 5..end)
            && let Some(at) = find(hello, SERVER_NAME)
        {
            hello[at..at + 2].copy_from_slice(&HIDDEN);
        }
        start = end;
    }
}

/// Handshake messages as the client has sent them.
pub fn restored(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut original = Cow::Borrowed(messages);
    if let Some(at) = find(messages, HIDDEN) {
        original.to_mut()[at..at + 2].copy_from_slice(&SERVER_NAME);
    }
    original
}

struct TranscriptHash(&'static dyn Hash);

impl Hash for TranscriptHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(Transcript(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(data)
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

/// rustls adds a hello in one piece. Otherwise the hashes of the two ends would differ, and the handshake would fail.
struct Transcript(Box<dyn Context>);

impl Context for Transcript {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Transcript(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&restored(data));
    }
}
