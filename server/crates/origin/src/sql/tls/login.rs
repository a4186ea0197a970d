//! Logs in to PostgreSQL, by the methods that the URL allows.

use super::demands::{BindingMode, Demands};
use super::socket::ServerSocket;
use crate::error::{FailureKind, LoadError};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The longest message before the end of the login.
const MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// The codes of the server's requests.
const ACCEPTED: u32 = 0;
pub(super) const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// Only the first message of a client has an empty tag.
fn message(tag: &[u8], body: &[u8]) -> Vec<u8> {
    [tag, &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

pub(super) async fn send(socket: &mut (impl AsyncWrite + Unpin), tag: &[u8], body: &[u8]) -> io::Result<()> {
    socket.write_all(&message(tag, body)).await?;
    socket.flush().await
}

/// Reads what follows the tag of a message, and no more.
pub(super) async fn read_body(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let len = (socket.read_u32().await? as usize).checked_sub(4).filter(|len| *len <= MESSAGE_BYTES_MAX);
    let mut body = vec![0; len.ok_or_else(|| io::Error::other("the peer does not speak PostgreSQL's protocol"))?];
    socket.read_exact(&mut body).await?;
    Ok(body)
}

fn failure(cause: impl fmt::Display) -> sqlx::Error {
    sqlx::Error::Configuration(Box::new(LoadError::from(FailureKind::Login).caused_by(cause)))
}

/// Sends the body of a startup message, and answers the server's requests. Returns the whole message with which the server
/// accepts or refuses the login.
pub(super) async fn log_in(server: &mut ServerSocket, startup: &[u8], demands: &Demands) -> sqlx::Result<Vec<u8>> {
    send(&mut server.stream, b"", startup).await?;
    let mut is_first = true;
    let mut scram: Option<ScramSha256> = None;
    loop {
        let tag = server.stream.read_u8().await?;
        let body = read_body(&mut server.stream).await?;
        let (code, data) = match (tag, body.split_first_chunk::<4>()) {
            (b'R', Some((code, data))) => (u32::from_be_bytes(*code), data),
            (b'E', _) => return Ok(message(b"E", &body)),
            (b'N' | b'v', _) => continue,
            _ => return Err(failure("the server has not finished the login")),
        };
        let offers_binding =
            code == SASL && data.split(|byte| *byte == 0).any(|it| it == SCRAM_SHA_256_PLUS.as_bytes());
        let hash =
            server.certificate_hash.clone().filter(|_| offers_binding && demands.binding != BindingMode::Disable);
        if is_first {
            check_method(code, hash.is_some(), demands)?;
        }
        let password = server.password.as_slice();
        let answer = match (code, scram.as_mut()) {
            (ACCEPTED, None) => return Ok(message(b"R", &body)),
            (CLEARTEXT, None) if is_first => [password, &[0]].concat(),
            (MD5, None) if is_first => {
                let salt = <[u8; 4]>::try_from(data).map_err(failure)?;
                format!("{}\0", md5_hash(server.user.as_bytes(), password, salt)).into_bytes()
            }
            (SASL, None) if is_first => {
                let (name, binding) = match hash {
                    Some(hash) => (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash)),
                    None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
                };
                let first = scram.insert(ScramSha256::new(password, binding)).message();
                [name.as_bytes(), &[0], &(first.len() as u32).to_be_bytes(), first].concat()
            }
            (SASL_CONTINUE, Some(exchange)) => {
                exchange.update(data).map_err(failure)?;
                exchange.message().to_vec()
            }
            (SASL_FINAL, Some(exchange)) => {
                exchange.finish(data).map_err(failure)?;
                scram = None;
                continue;
            }
            _ => return Err(failure(format!("the authentication request {code} is not supported here"))),
        };
        is_first = false;
        send(&mut server.stream, b"p", &answer).await?;
    }
}

/// Checks the server's first request, before anything about the password is sent.
fn check_method(code: u32, is_bound: bool, demands: &Demands) -> sqlx::Result<()> {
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
