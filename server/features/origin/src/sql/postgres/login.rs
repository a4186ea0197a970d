//! Logs in to PostgreSQL, by the methods that the URL allows.

use super::address::PostgresHost;
use super::scram::Scram;
use super::wire::{HEADER_BYTES, Wire};
use crate::sql::failures::SqlError;
use crate::sql::tls::{BindingMode, Demands};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{SCRAM_SHA_256, SCRAM_SHA_256_PLUS};

/// The codes of the server's requests.
const ACCEPTED: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

fn failure(cause: impl ToString) -> SqlError {
    SqlError::Login(cause.to_string())
}

/// Answers the requests that follow the startup message, until the server accepts or refuses the login.
pub(super) async fn log_in(
    wire: &mut Wire,
    user: &str,
    host: &PostgresHost,
    certificate_hash: Option<Vec<u8>>,
) -> Result<(), SqlError> {
    let demands = &host.tls.demands;
    let mut is_first = true;
    let mut scram: Option<Scram> = None;
    loop {
        let (tag, frame) = wire.receive().await?;
        let (code, data) = match (tag, frame[HEADER_BYTES..].split_first_chunk::<4>()) {
            (b'R', Some((code, data))) => (u32::from_be_bytes(*code), data),
            (b'v', _) => continue,
            _ => return Err(failure("the server has not finished the login")),
        };
        let offers_binding =
            code == SASL && data.split(|byte| *byte == 0).any(|it| it == SCRAM_SHA_256_PLUS.as_bytes());
        let hash = certificate_hash.clone().filter(|_| offers_binding && demands.binding != BindingMode::Disable);
        if is_first {
            check_method(code, hash.is_some(), demands)?;
        }
        let password = host.password.as_bytes();
        let answer = match (code, scram.as_mut()) {
            (ACCEPTED, None) => return Ok(()),
            (CLEARTEXT, None) if is_first => [password, &[0]].concat(),
            (MD5, None) if is_first => {
                let salt = <[u8; 4]>::try_from(data).map_err(failure)?;
                format!("{}\0", md5_hash(user.as_bytes(), password, salt)).into_bytes()
            }
            (SASL, None) if is_first => {
                let name = if hash.is_some() { SCRAM_SHA_256_PLUS } else { SCRAM_SHA_256 };
                let first = scram.insert(Scram::new(hash)?).first_message();
                [name.as_bytes(), &[0], &(first.len() as u32).to_be_bytes(), first.as_bytes()].concat()
            }
            (SASL_CONTINUE, Some(exchange)) => exchange.prove(&host.password, data).await?.into_bytes(),
            (SASL_FINAL, Some(exchange)) => {
                exchange.verify(data)?;
                scram = None;
                continue;
            }
            _ => return Err(failure(format!("the authentication request {code} is not supported here"))),
        };
        is_first = false;
        wire.send(b"p", &answer).await?;
    }
}

/// Checks the server's first request, before anything about the password is sent.
fn check_method(code: u32, is_bound: bool, demands: &Demands) -> Result<(), SqlError> {
    let method = match code {
        ACCEPTED => "none",
        CLEARTEXT => "password",
        MD5 => "md5",
        SASL => "scram-sha-256",
        _ => return Ok(()),
    };
    if demands.refused_methods.contains(&method) {
        return Err(failure(format!("the server's login method is {method}, which require_auth does not allow")));
    }
    if demands.binding == BindingMode::Require && !is_bound {
        return Err(failure("channel_binding=require needs a server with TLS and the login method scram-sha-256"));
    }
    Ok(())
}
