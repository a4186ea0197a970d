//! The client's side of SCRAM-SHA-256 (RFC 5802 and 7677), as PostgreSQL uses it.
//!
//! That of `postgres-protocol` cannot take its place: it refuses more than 100,000 iterations, and OWASP advises 600,000.

use crate::sql::failures::SqlError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac, pbkdf2};
use std::num::NonZeroU32;

/// More would keep a thread busy for many seconds.
const ITERATIONS_MAX: u32 = 10_000_000;

pub(super) struct Scram {
    /// The start of the first message, which says whether the login is bound to the server's certificate.
    header: &'static str,
    certificate_hash: Vec<u8>,
    nonce: String,
    /// What the server has to sign, and its key.
    expected: Option<(String, hmac::Key)>,
}

fn failure(text: &str) -> SqlError {
    SqlError::Login(text.to_owned())
}

/// The value of an attribute, whose `start` is its name and `=`.
fn attribute<'a>(message: &'a str, start: &str) -> Result<&'a str, SqlError> {
    let found = message.split(',').find_map(|attribute| attribute.strip_prefix(start));
    found.ok_or_else(|| failure("the server's SCRAM message is incomplete"))
}

fn decode(text: &str) -> Result<Vec<u8>, SqlError> {
    STANDARD.decode(text).map_err(|_| failure("the server's SCRAM message is not Base64"))
}

fn key(bytes: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, bytes)
}

impl Scram {
    pub(super) fn new(certificate_hash: Option<Vec<u8>>) -> Result<Scram, SqlError> {
        let mut random = [0; 18];
        SystemRandom::new().fill(&mut random).map_err(|_| failure("the system has no random numbers"))?;
        Ok(Scram {
            header: if certificate_hash.is_some() { "p=tls-server-end-point,," } else { "n,," },
            certificate_hash: certificate_hash.unwrap_or_default(),
            nonce: STANDARD.encode(random),
            expected: None,
        })
    }

    /// The server takes the user from the startup message.
    pub(super) fn first_message(&self) -> String {
        format!("{}n=,r={}", self.header, self.nonce)
    }

    /// The answer to the server's first message. The password is hashed on another thread, so that loads go on.
    pub(super) async fn prove(&mut self, password: &str, challenge: &[u8]) -> Result<String, SqlError> {
        let challenge = String::from_utf8_lossy(challenge);
        let nonce = attribute(&challenge, "r=")?;
        if !nonce.starts_with(&self.nonce) {
            return Err(failure("the server has answered with another nonce"));
        }
        let salt = decode(attribute(&challenge, "s=")?)?;
        let iterations =
            attribute(&challenge, "i=")?.parse::<NonZeroU32>().ok().filter(|it| it.get() <= ITERATIONS_MAX);
        let iterations =
            iterations.ok_or_else(|| failure("set the password again, with scram_iterations of at most 10000000"))?;
        // As in the server, a password that cannot be normalized stays as it is.
        let password = stringprep::saslprep(password).map_or_else(|_| password.to_owned(), String::from);
        let hashing = tokio::task::spawn_blocking(move || {
            let mut salted = [0; digest::SHA256_OUTPUT_LEN];
            pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, password.as_bytes(), &mut salted);
            key(&salted)
        });
        let salted = hashing.await.map_err(|error| SqlError::of_link(&error))?;

        let binding = STANDARD.encode([self.header.as_bytes(), &self.certificate_hash].concat());
        let answer = format!("c={binding},r={nonce}");
        let signed = format!("n=,r={},{challenge},{answer}", self.nonce);
        let client_key = hmac::sign(&salted, b"Client Key");
        let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());
        let signature = hmac::sign(&key(stored_key.as_ref()), signed.as_bytes());
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        self.expected = Some((signed, key(hmac::sign(&salted, b"Server Key").as_ref())));
        Ok(format!("{answer},p={}", STANDARD.encode(proof)))
    }

    /// Checks the server's last message, which proves that it knows the password, too.
    pub(super) fn verify(&self, message: &[u8]) -> Result<(), SqlError> {
        let signature = decode(attribute(&String::from_utf8_lossy(message), "v=")?)?;
        match &self.expected {
            Some((signed, key)) if hmac::verify(key, signed.as_bytes(), &signature).is_ok() => Ok(()),
            _ => Err(failure("the server has not proved that it knows the password")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_must_repeat_the_nonce_and_know_the_password() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut scram = Scram::new(None).unwrap();
        let signature = format!("v={}", STANDARD.encode([0; 32]));
        assert!(scram.verify(signature.as_bytes()).is_err());
        let nonce = scram.nonce.clone();
        for (nonce, iterations, is_valid) in [("other", 1, false), (&nonce, u32::MAX, false), (&nonce, 1, true)] {
            let challenge = format!("r={nonce}more,s=c2FsdA==,i={iterations}");
            assert_eq!(runtime.block_on(scram.prove("secret", challenge.as_bytes())).is_ok(), is_valid);
        }
        assert!(scram.verify(signature.as_bytes()).is_err());
    }
}
