//! The login to MySQL and MariaDB.
//!
//! The server greets with a nonce. The client may start TLS, and answers with its user and a proof of the password. The server
//! may then switch to the user's own method, with a new nonce. Two methods can need the password itself, which goes over
//! TLS or a Unix socket, or encrypted with the server's RSA key.

use super::address::{MySqlAddress, MySqlHost};
use super::wire::{PACKET_BYTES_MAX, PacketWire, parse, serialized, without_panic};
use crate::sql::failures::SqlError;
use crate::sql::socket::{self, NO_TLS, Socket, tls_error};
use crate::sql::tls::TlsMode;
use mysql_common::constants::{CapabilityFlags, UTF8MB4_GENERAL_CI};
use mysql_common::packets::{AuthPlugin, HandshakePacket, HandshakeResponse, SslRequest};
use mysql_common::proto::codec::PacketCodec;

const CAPABILITIES: CapabilityFlags = CapabilityFlags::CLIENT_PROTOCOL_41
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_LONG_PASSWORD)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH)
    .union(CapabilityFlags::CLIENT_TRANSACTIONS)
    .union(CapabilityFlags::CLIENT_MULTI_STATEMENTS)
    .union(CapabilityFlags::CLIENT_MULTI_RESULTS)
    .union(CapabilityFlags::CLIENT_PS_MULTI_RESULTS);
/// The first version of the server with `utf8mb4`.
const VERSION_MIN: (u16, u16, u16) = (5, 5, 3);
const CACHING_SHA2: &[u8] = b"caching_sha2_password";
const SHA256: &[u8] = b"sha256_password";
/// `parsec` hashes the password `1024 << factor` times, on the thread of all loads.
const PARSEC_FACTOR_MAX: u8 = 10;

struct Challenge<'a> {
    method: AuthPlugin<'static>,
    nonce: Vec<u8>,
    address: &'a MySqlAddress,
    has_tls: bool,
    is_unix_socket: bool,
}

/// Also returns the server's id for the connection.
pub(super) async fn log_in(
    socket: Box<dyn Socket>,
    address: &MySqlAddress,
    host: &MySqlHost,
) -> Result<(PacketWire, u32), SqlError> {
    let mut wire = PacketWire::new(socket, PacketCodec::default());
    let packet = wire.receive().await?;
    let greeting: HandshakePacket<'_> = parse(&packet, ())?;
    let has_tls = match (host.tls.mode, greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL)) {
        (TlsMode::Disable, _) | (TlsMode::Prefer, false) => false,
        (_, true) => true,
        (_, false) => return Err(tls_error(NO_TLS)),
    };
    let mut flags = greeting.capabilities() & CAPABILITIES;
    flags.set(CapabilityFlags::CLIENT_SSL, has_tls);
    flags.set(CapabilityFlags::CLIENT_CONNECT_WITH_DB, address.database.is_some());
    if has_tls {
        wire.send(&serialized(&SslRequest::new(flags, PACKET_BYTES_MAX, UTF8MB4_GENERAL_CI as u8))).await?;
        let server = socket::encrypt(wire.socket, &host.server_name, host.tls.mode, &host.tls).await?;
        // This discards any plaintext that has followed the greeting.
        wire = PacketWire::new(server.stream, wire.codec);
    }
    let method = match greeting.auth_plugin() {
        Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
        _ => AuthPlugin::MysqlNativePassword,
    };
    let is_unix_socket = host.socket.host().is_none();
    let mut challenge = Challenge { method: method.clone(), nonce: greeting.nonce(), address, has_tls, is_unix_socket };
    let proof = Some(challenge.proof());
    let user = Some(address.user.as_bytes());
    let database = address.database.as_deref().map(str::as_bytes);
    let login = HandshakeResponse::new(proof, VERSION_MIN, user, database, Some(method), flags, None, PACKET_BYTES_MAX);
    wire.send(&serialized(&login)).await?;
    loop {
        match &wire.receive().await?[..] {
            [0, ..] => return Ok((wire, greeting.connection_id())),
            // The server has found the proof in its cache.
            [1, 3] => {}
            [0xfe, request @ ..] => wire.send(&challenge.switch(request)?).await?,
            [1, request @ ..] | request => wire.send(&challenge.answer(request)?).await?,
        }
    }
}

impl Challenge<'_> {
    fn proof(&self) -> Vec<u8> {
        self.method.gen_data(Some(&self.address.password), &self.nonce).map(|it| it.to_vec()).unwrap_or_default()
    }

    fn password(&self) -> Vec<u8> {
        format!("{}\0", self.address.password).into_bytes()
    }

    /// Returns the first packet of another method.
    fn switch(&mut self, request: &[u8]) -> Result<Vec<u8>, SqlError> {
        let mut parts = request.splitn(2, |byte| *byte == 0);
        let name = parts.next().unwrap_or_default();
        self.method = AuthPlugin::from_bytes(name).into_owned();
        let nonce_bytes = if matches!(name, b"client_ed25519" | b"parsec") { 32 } else { 20 };
        self.nonce = parts.flatten().copied().take(nonce_bytes).collect();
        match name {
            b"mysql_native_password" | CACHING_SHA2 | b"client_ed25519" => Ok(self.proof()),
            SHA256 if self.has_tls || self.address.password.is_empty() => Ok(self.password()),
            // These two ask for the server's key, and for the salt.
            SHA256 => Ok(vec![1]),
            b"parsec" => Ok(Vec::new()),
            _ => Err(SqlError::Login(format!(
                "the login method {} is not supported; use ALTER USER to switch to caching_sha2_password, \
                 or in MariaDB to mysql_native_password",
                name.escape_ascii()
            ))),
        }
    }

    fn answer(&mut self, request: &[u8]) -> Result<Vec<u8>, SqlError> {
        match (self.method.as_bytes(), request) {
            // The server needs the password. On an open link, the client asks for its key first.
            (CACHING_SHA2, [4]) if self.has_tls || self.is_unix_socket => Ok(self.password()),
            (CACHING_SHA2, [4]) => Ok(vec![2]),
            (CACHING_SHA2 | SHA256, key) => {
                let masked = Vec::from_iter(self.password().iter().zip(self.nonce.iter().cycle()).map(|(a, b)| a ^ b));
                Ok(without_panic(|| Ok(mysql_common::crypto::encrypt(&masked, key)))?)
            }
            (b"parsec", [b'P', factor, ..]) if *factor > PARSEC_FACTOR_MAX => Err(SqlError::Login(
                "the user's parsec password has too many iterations; set it again with fewer".to_owned(),
            )),
            (_, salt) => match self.method.read_add_data(salt) {
                Some(()) => Ok(self.proof()),
                None => Err(SqlError::Unreadable("an unknown request during the login".to_owned())),
            },
        }
    }
}
