//! Clients with TLS: the login by certificate, and the log of failures. [`larder_link::tls`] encrypts their bytes.

use super::log_limit::LogLimit;
use larder_commands::acl;
use larder_config::choices::TlsUserField;
use larder_engine::Engine;
use larder_engine::acl::{DenialContext, DenialReason, DeniedCall};
use larder_engine::clients::Client;
use larder_link::tls::{TlsConnection, TlsObserver};
use larder_tls::session::{TlsError, TlsSession};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// The reply to a client without TLS.
const PLAIN_REPLY: &[u8] = b"-ERR this port expects TLS: use redis-cli --tls, or rediss:// in URLs\r\n";

/// Limits the lines about clients that fail at TLS, on any port.
pub static FAILURES: LogLimit = LogLimit::new("TLS errors of clients");

/// The client of a connection that the node has accepted.
pub struct AcceptedClient {
    pub client: Arc<Client>,
    pub engine: Arc<Engine>,
}

impl AcceptedClient {
    pub fn into_connection(self, session: TlsSession) -> TlsConnection {
        TlsConnection::new(session, Some(Box::new(ClientObserver { accepted: Some(self) })))
    }

    /// Logs the client in as the first user that its certificate names and that is on. Without one, it stays `default`.
    fn log_in(&self, session: &TlsSession) {
        let names = match self.engine.settings.tls_auth_clients_user() {
            TlsUserField::Off => return,
            TlsUserField::CommonName => session.peer_certificate().map(|facts| Vec::from_iter(facts.common_name)),
            TlsUserField::Uri => session.peer_certificate().map(|facts| facts.uris),
        };
        let names = names.unwrap_or_default();
        if let Some(user) =
            names.iter().filter_map(|name| self.engine.users.get(name.as_bytes())).find(|user| user.is_on)
        {
            self.client.change_names(|names| names.user.clone_from(&user.name));
            self.client.awaits_login.store(false, Relaxed);
            self.client.tls.has_new_login.store(true, Relaxed);
        } else if let Some(name) = names.into_iter().next() {
            let call = DeniedCall {
                reason: DenialReason::Certificate,
                context: DenialContext::TopLevel,
                object: Vec::new(),
                user: name.into_bytes(),
            };
            acl::record(&self.engine, &self.client, call);
        }
    }
}

struct ClientObserver {
    /// Until the end of the handshake.
    accepted: Option<AcceptedClient>,
}

impl TlsObserver for ClientObserver {
    fn established(&mut self, session: &TlsSession) {
        if let Some(accepted) = self.accepted.take() {
            accepted.log_in(session);
            accepted.client.tls.is_in_handshake.store(false, Relaxed);
        }
    }

    fn failed(&self, error: &TlsError, out: &mut Vec<u8>) {
        let is_plain = self.accepted.is_some() && matches!(error, TlsError::NotTls);
        if is_plain {
            out.extend_from_slice(PLAIN_REPLY);
        }
        if !FAILURES.admits(Instant::now()) {
            return;
        }
        let Some(AcceptedClient { client, engine }) = &self.accepted else {
            return tracing::warn!("closed a TLS connection: {error}");
        };
        let address = &client.address;
        if is_plain {
            match engine.plain_port() {
                0 => {
                    tracing::warn!(%address, "closed: a client without TLS has connected to tls-port; no port is open to such clients")
                }
                port => {
                    tracing::warn!(%address, "closed: a client without TLS has connected to tls-port; port {port} is for such clients")
                }
            }
        } else {
            tracing::warn!(%address, "closed: a client's TLS handshake failed: {error}");
        }
    }
}

#[cfg(all(test, unix, not(miri)))]
mod tests;
