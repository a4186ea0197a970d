//! Reading private keys, also in the three ways in which OpenSSL encrypts them.
//!
//! The older ways are weak, but refusing to read a file would not protect it.

use crate::asn1;
use crate::error::TlsConfigProblem;
use crate::pem::PemFile;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt, KeyIvInit};
use pkcs8::EncryptedPrivateKeyInfoRef;
use pkcs8::der::Decode;
use rustls::pki_types::PrivateKeyDer;

const ENCRYPTED: &str = "ENCRYPTED PRIVATE KEY";

/// `pbeWithSHAAnd3-KeyTripleDES-CBC` of PKCS #12.
const SHA1_WITH_3DES: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 1, 3];

/// The length of the blocks that SHA-1 processes.
const SHA1_BLOCK_BYTES: usize = 64;

/// Decrypts data with a key and an initialization vector. `None` if the padding is wrong.
type Decrypt = fn(&[u8], &[u8], &[u8]) -> Option<Vec<u8>>;

/// The ciphers of the traditional format, with the lengths of their keys.
const TRADITIONAL_CIPHERS: [(&str, usize, Decrypt); 4] = [
    ("DES-EDE3-CBC", 24, decrypt::<cbc::Decryptor<des::TdesEde3>>),
    ("AES-128-CBC", 16, decrypt::<cbc::Decryptor<aes::Aes128>>),
    ("AES-192-CBC", 24, decrypt::<cbc::Decryptor<aes::Aes192>>),
    ("AES-256-CBC", 32, decrypt::<cbc::Decryptor<aes::Aes256>>),
];

enum DecryptionError {
    Damaged,
    UnsupportedCipher,
    WrongPassword,
}

/// Reads the first private key of a file.
pub fn read(file: &PemFile, password: &str) -> Result<PrivateKeyDer<'static>, TlsConfigProblem> {
    let path = || file.path.clone();
    let block = file.blocks.iter().find(|block| block.label.ends_with("PRIVATE KEY"));
    let block = block.ok_or_else(|| TlsConfigProblem::Nothing(path(), "private key"))?;
    let damaged = || TlsConfigProblem::Damaged(path(), "private key");
    let bytes = block.bytes().ok_or_else(damaged)?;
    let is_encrypted = block.encryption.is_some() || block.label == ENCRYPTED;
    let plain = match &block.encryption {
        _ if !is_encrypted => Ok(bytes),
        _ if password.is_empty() => return Err(TlsConfigProblem::NoPassword(path())),
        Some(header) => decrypt_traditional(header, &bytes, password),
        None => decrypt_pkcs8(&bytes, password),
    };
    let plain = plain.map_err(|error| match error {
        DecryptionError::Damaged => damaged(),
        DecryptionError::UnsupportedCipher => TlsConfigProblem::UnsupportedEncryption(path()),
        DecryptionError::WrongPassword => TlsConfigProblem::WrongPassword(path()),
    })?;
    match block.label.as_str() {
        // One wrong password in 256 gives a valid padding.
        _ if is_encrypted && asn1::sequence(&plain).is_none() => Err(TlsConfigProblem::WrongPassword(path())),
        "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(plain.into())),
        "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(plain.into())),
        _ => Ok(PrivateKeyDer::Pkcs8(plain.into())),
    }
}

fn decrypt<Mode: KeyIvInit + BlockModeDecrypt>(key: &[u8], vector: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let mut buffer = data.to_vec();
    let plain = Mode::new_from_slices(key, vector).ok()?.decrypt_padded::<Pkcs7>(&mut buffer).ok()?;
    Some(plain.to_vec())
}

/// Decrypts an `ENCRYPTED PRIVATE KEY`.
fn decrypt_pkcs8(bytes: &[u8], password: &str) -> Result<Vec<u8>, DecryptionError> {
    let parts = asn1::sequence(bytes).unwrap_or_default();
    let &[scheme, data] = parts.as_slice() else { return Err(DecryptionError::Damaged) };
    let scheme = scheme.children().unwrap_or_default();
    if let [id, parameters] = scheme.as_slice()
        && id.content == SHA1_WITH_3DES
    {
        let parameters = parameters.children().unwrap_or_default();
        let &[salt, rounds] = parameters.as_slice() else { return Err(DecryptionError::Damaged) };
        let rounds = u32::from_der(rounds.encoded).map_err(|_| DecryptionError::Damaged)?;
        let key = derive_pkcs12(1, password, salt.content, rounds, 24);
        let vector = derive_pkcs12(2, password, salt.content, rounds, 8);
        let plain = decrypt::<cbc::Decryptor<des::TdesEde3>>(&key, &vector, data.content);
        return plain.ok_or(DecryptionError::WrongPassword);
    }
    let known = EncryptedPrivateKeyInfoRef::from_der(bytes).ok().filter(|it| it.encryption_algorithm.pbes2().is_some());
    let plain = known.ok_or(DecryptionError::UnsupportedCipher)?.decrypt(password);
    Ok(plain.map_err(|_| DecryptionError::WrongPassword)?.as_bytes().to_vec())
}

/// Derives a key (purpose 1) or an initialization vector (2) from a password: RFC 7292, appendix B.2.
fn derive_pkcs12(purpose: u8, password: &str, salt: &[u8], rounds: u32, len: usize) -> Vec<u8> {
    use sha1::{Digest, Sha1};
    let whole_blocks = |bytes: &[u8]| -> Vec<u8> {
        bytes.iter().copied().cycle().take(bytes.len().next_multiple_of(SHA1_BLOCK_BYTES)).collect()
    };
    let password: Vec<u8> = password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect();
    let mut input = [whole_blocks(salt), whole_blocks(&password)].concat();
    let mut derived = Vec::new();
    while derived.len() < len {
        let mut digest = Sha1::new().chain_update([purpose; SHA1_BLOCK_BYTES]).chain_update(&input).finalize();
        for _ in 1..rounds {
            digest = Sha1::digest(digest);
        }
        derived.extend_from_slice(&digest);
        // Each block, as a big-endian number, grows by the repeated digest and by one.
        let addend = whole_blocks(&digest);
        for block in input.chunks_mut(SHA1_BLOCK_BYTES) {
            let mut carry: u16 = 1;
            for (byte, added) in block.iter_mut().zip(&addend).rev() {
                carry += u16::from(*byte) + u16::from(*added);
                *byte = carry as u8;
                carry >>= 8;
            }
        }
    }
    derived.truncate(len);
    derived
}

/// Decrypts a key with a header such as `DEK-Info: AES-256-CBC,HEX`. The key is derived as by `EVP_BytesToKey`.
fn decrypt_traditional(header: &str, data: &[u8], password: &str) -> Result<Vec<u8>, DecryptionError> {
    use md5::{Digest, Md5};
    let (name, digits) = header.split_once(',').ok_or(DecryptionError::Damaged)?;
    let cipher = TRADITIONAL_CIPHERS.into_iter().find(|(known, ..)| known.eq_ignore_ascii_case(name));
    let (_, key_bytes, decrypt_with) = cipher.ok_or(DecryptionError::UnsupportedCipher)?;
    let bytes = (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok());
    let vector = bytes.collect::<Option<Vec<u8>>>().ok_or(DecryptionError::Damaged)?;
    let salt = vector.get(..8).ok_or(DecryptionError::Damaged)?;
    let first = Md5::new().chain_update(password).chain_update(salt).finalize().to_vec();
    let second = Md5::new().chain_update(&first).chain_update(password).chain_update(salt).finalize().to_vec();
    let mut key = [first, second].concat();
    key.truncate(key_bytes);
    decrypt_with(&key, &vector, data).ok_or(DecryptionError::WrongPassword)
}
