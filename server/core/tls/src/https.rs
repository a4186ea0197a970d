//! TLS for the blocking HTTP client. Its own would take every certificate of a CA file as an unchecked root.

use crate::authorities::Authorities;
use crate::blocking::{self, BlockingStream};
use crate::context::{ClientConfig, anonymous_config};
use crate::verifier::ServerCheck;
use std::fmt;
use std::io::{Read, Write};
use std::sync::Arc;
use ureq::config::Config;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error};

/// A client that encrypts all its connections, and uses no proxy.
pub fn agent(config: Config, authorities: Authorities) -> Agent {
    let tls = anonymous_config(ServerCheck::AuthorityAndHost(Arc::new(authorities)));
    Agent::with_parts(config, HttpsConnector(Arc::new(tls)), DefaultResolver::default())
}

#[derive(Debug)]
struct HttpsConnector(Arc<ClientConfig>);

impl Connector for HttpsConnector {
    type Out = HttpsTransport;

    fn connect(&self, details: &ConnectionDetails<'_>, chained: Option<()>) -> Result<Option<HttpsTransport>, Error> {
        let Some(plain) = TcpConnector::default().connect(details, chained)? else { return Ok(None) };
        let plain: Box<dyn Transport> = Box::new(plain);
        let mut socket = TransportAdapter::new(plain, details.current_time.clone());
        socket.set_timeout(details.timeout);
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        Ok(Some(HttpsTransport {
            stream: blocking::connect(self.0.clone(), host, socket)?,
            plaintext: LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size()),
        }))
    }
}

struct HttpsTransport {
    stream: BlockingStream<TransportAdapter>,
    plaintext: LazyBuffers,
}

impl fmt::Debug for HttpsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpsTransport").finish_non_exhaustive()
    }
}

impl Transport for HttpsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.plaintext
    }

    fn transmit_output(&mut self, len: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.socket().set_timeout(timeout);
        self.stream.write_all(&self.plaintext.output()[..len])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.socket().set_timeout(timeout);
        let len = self.stream.read(self.plaintext.input_append_buf())?;
        self.plaintext.input_appended(len);
        Ok(len > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.socket().get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
