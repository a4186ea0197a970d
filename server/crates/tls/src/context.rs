//! The certificates and rules for new connections, as the settings and their files define them.

use crate::certificate::CertificateFacts;
use crate::ciphers;
use crate::error::{KEY_FLAG, TlsConfigError, TlsConfigProblem};
use crate::file_stamps::files_in;
use crate::private_key;
use crate::session_cache::SessionCache;
use larder_config::choices::TlsClientAuth;
use larder_config::{Config, ConnectOptions};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
pub use rustls::{ClientConfig, ServerConfig};
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme, SupportedProtocolVersion};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The TLS configuration for new connections. Existing ones keep their own.
#[derive(Clone, Debug, Default)]
pub struct TlsContext {
    /// For connections that the node accepts. `None` if no setting turns TLS on.
    pub server: Option<Arc<ServerConfig>>,
    /// For connections to other nodes. `None` without `tls-replication` and `tls-cluster`.
    pub client: Option<Arc<ClientConfig>>,
    /// `None` without `tls-cluster`.
    pub cluster: Option<ClusterTls>,
    pub server_certificate: Option<CertificateFacts>,
    pub client_certificate: Option<CertificateFacts>,
    /// The trusted authority that expires first.
    pub authority: Option<CertificateFacts>,
}

/// Both ends of connections between the nodes of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterTls {
    /// For the bus port. It needs a certificate of every peer, whatever `tls-auth-clients` says.
    pub bus: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
}

/// A certificate with those of its authorities, and its private key.
struct Identity {
    certificates: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    /// The setting that names the key.
    key_setting: &'static str,
}

impl Identity {
    fn read(
        (setting, path): (&'static str, &Path),
        (key_setting, key_path): (&'static str, &Option<PathBuf>),
        password: &str,
    ) -> Result<Identity, TlsConfigError> {
        let certificates = read_certificates(path).map_err(|problem| problem.of(setting))?;
        let missing = || TlsConfigProblem::Missing { needed_by: setting }.of(key_setting);
        let key_path = key_path.as_deref().ok_or_else(missing)?;
        let key = private_key::read(key_path, password).map_err(|problem| problem.of(key_setting))?;
        Ok(Identity { certificates, key, key_setting })
    }

    fn of_server(config: &Config) -> Result<Option<Identity>, TlsConfigError> {
        let key = ("tls-key-file", &config.tls_key_file);
        let read = |path| Identity::read(("tls-cert-file", path), key, &config.tls_key_file_pass);
        config.tls_cert_file.as_deref().map(read).transpose()
    }

    fn of_client(config: &Config) -> Result<Option<Identity>, TlsConfigError> {
        let key = ("tls-client-key-file", &config.tls_client_key_file);
        let read = |path| Identity::read(("tls-client-cert-file", path), key, &config.tls_client_key_file_pass);
        config.tls_client_cert_file.as_deref().map(read).transpose()
    }

    fn duplicate(&self) -> Identity {
        Identity { certificates: self.certificates.clone(), key: self.key.clone_key(), key_setting: self.key_setting }
    }

    fn facts(&self) -> Option<CertificateFacts> {
        CertificateFacts::read(self.certificates.first()?)
    }
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsConfigProblem> {
    let text = std::fs::read(path).map_err(|error| TlsConfigProblem::Unreadable(path.to_owned(), error))?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let certificates = certificates.ok().filter(|certificates| !certificates.is_empty());
    certificates.ok_or_else(|| TlsConfigProblem::Nothing(path.to_owned(), "certificate"))
}

impl TlsContext {
    /// Reads all files, and checks that they fit together.
    ///
    /// # Errors
    ///
    /// [`TlsConfigError`], which names the setting.
    pub fn load(config: &Config) -> Result<TlsContext, TlsConfigError> {
        let connects = config.tls_replication || config.tls_cluster;
        if config.tls_port == 0 && !connects {
            return Ok(TlsContext::default());
        }
        let needed_by = match config.tls_port {
            0 if config.tls_cluster => "tls-cluster",
            0 => "tls-replication",
            _ => "tls-port",
        };
        let identity = Identity::of_server(config)?;
        let identity = identity.ok_or_else(|| TlsConfigProblem::Missing { needed_by }.of("tls-cert-file"))?;
        let (roots, authority) = read_authorities(config)?;
        if let Some(needed_by) = setting_that_needs_authorities(config).filter(|_| roots.is_empty()) {
            return Err(TlsConfigProblem::Missing { needed_by }.of("tls-ca-cert-file"));
        }
        let provider = provider(config)?;
        let versions = ciphers::versions(&config.tls_protocols)?;
        let mut context = TlsContext { server_certificate: identity.facts(), authority, ..TlsContext::default() };
        if connects {
            let own = Identity::of_client(config)?.unwrap_or_else(|| identity.duplicate());
            context.client_certificate = config.tls_client_cert_file.is_some().then(|| own.facts()).flatten();
            let client = client_config(Some(own), &roots, &provider, &versions)?;
            if config.tls_cluster {
                let bus =
                    server_config(config, TlsClientAuth::Yes, identity.duplicate(), &roots, &provider, &versions)?;
                context.cluster = Some(ClusterTls { bus, client: client.clone() });
            }
            context.client = Some(client);
        }
        context.server = Some(server_config(config, config.tls_auth_clients, identity, &roots, &provider, &versions)?);
        Ok(context)
    }

    /// The certificates of the node, with the settings that name them.
    pub fn certificates(&self) -> impl Iterator<Item = (&'static str, &CertificateFacts)> {
        let all = [
            ("tls-cert-file", &self.server_certificate),
            ("tls-client-cert-file", &self.client_certificate),
            ("tls-ca-cert-file", &self.authority),
        ];
        all.into_iter().filter_map(|(setting, facts)| Some((setting, facts.as_ref()?)))
    }
}

/// The trusted authorities, and the facts of the one that expires first.
fn read_authorities(config: &Config) -> Result<(Arc<RootCertStore>, Option<CertificateFacts>), TlsConfigError> {
    let mut roots = RootCertStore::empty();
    let mut first: Option<CertificateFacts> = None;
    let mut add = |certificates: Vec<CertificateDer<'static>>| {
        for certificate in certificates {
            if let Some(facts) = CertificateFacts::read(&certificate)
                && first.as_ref().is_none_or(|first| facts.expires < first.expires)
            {
                first = Some(facts);
            }
            roots.add_parsable_certificates([certificate]);
        }
    };
    if let Some(path) = &config.tls_ca_cert_file {
        add(read_certificates(path).map_err(|problem| problem.of("tls-ca-cert-file"))?);
    }
    if let Some(folder) = &config.tls_ca_cert_dir {
        // A folder may also have files of other kinds.
        files_in(folder).iter().filter_map(|path| read_certificates(path).ok()).for_each(add);
        if roots.is_empty() {
            return Err(TlsConfigProblem::Nothing(folder.clone(), "certificate").of("tls-ca-cert-dir"));
        }
    }
    Ok((roots.into(), first))
}

fn setting_that_needs_authorities(config: &Config) -> Option<&'static str> {
    match config.tls_auth_clients {
        _ if config.tls_cluster => Some("tls-cluster"),
        _ if config.tls_replication => Some("tls-replication"),
        TlsClientAuth::No => None,
        TlsClientAuth::Yes => Some("tls-auth-clients yes, the default,"),
        TlsClientAuth::Optional => Some("tls-auth-clients optional"),
    }
}

/// The configuration of a command such as `larder top`. Files that its flags do not name are those of the node's settings.
///
/// # Errors
///
/// [`TlsConfigError`], which names the flag or the setting.
pub fn tool_config(options: &ConnectOptions, config: &Config) -> Result<Arc<ClientConfig>, TlsConfigError> {
    let config = &with_paths_in_data_folder(config.clone());
    let roots = match &options.cacert {
        Some(path) => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(read_certificates(path).map_err(|problem| problem.of("--cacert"))?);
            Arc::new(roots)
        }
        None => read_authorities(config)?.0,
    };
    if roots.is_empty() {
        return Err(TlsConfigProblem::Missing { needed_by: "TLS" }.of("--cacert"));
    }
    let identity = match &options.cert {
        Some(path) => {
            Some(Identity::read(("--cert", path), (KEY_FLAG, &options.key), &config.tls_client_key_file_pass)?)
        }
        None if config.tls_client_cert_file.is_some() => Identity::of_client(config)?,
        None => Identity::of_server(config)?,
    };
    client_config(identity, &roots, &provider(config)?, &ciphers::versions(&config.tls_protocols)?)
}

/// A node reads its files after it has changed to its data folder.
fn with_paths_in_data_folder(mut config: Config) -> Config {
    let paths = [
        &mut config.tls_cert_file,
        &mut config.tls_key_file,
        &mut config.tls_client_cert_file,
        &mut config.tls_client_key_file,
        &mut config.tls_ca_cert_file,
        &mut config.tls_ca_cert_dir,
    ];
    paths.into_iter().flatten().for_each(|path| *path = config.dir.join(&path));
    config
}

fn provider(config: &Config) -> Result<Arc<CryptoProvider>, TlsConfigError> {
    #[expect(deprecated, reason = "the default provider of rustls needs more than a C compiler to build")]
    let mut provider = ring::default_provider();
    provider.cipher_suites = ciphers::suites(&config.tls_ciphers, &config.tls_ciphersuites, &provider.cipher_suites)?;
    Ok(Arc::new(provider))
}

fn rejected(setting: &'static str) -> impl Fn(Error) -> TlsConfigError {
    move |error| match error {
        Error::InconsistentKeys(_) => TlsConfigProblem::KeyMismatch.of(setting),
        error => TlsConfigProblem::Rejected(error).of(setting),
    }
}

fn server_config(
    config: &Config,
    client_auth: TlsClientAuth,
    identity: Identity,
    roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<Arc<ServerConfig>, TlsConfigError> {
    let verifier = || WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
    let verifier: Arc<dyn ClientCertVerifier> = match client_auth {
        TlsClientAuth::No => WebPkiClientVerifier::no_client_auth(),
        TlsClientAuth::Yes => verifier().build().map_err(unusable_authorities)?,
        TlsClientAuth::Optional => verifier().allow_unauthenticated().build().map_err(unusable_authorities)?,
    };
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(versions).map_err(rejected("tls-protocols"))?;
    let builder = builder.with_client_cert_verifier(verifier);
    let mut server = builder.with_single_cert(identity.certificates, identity.key).map_err(rejected("tls-key-file"))?;
    server.ignore_client_order = config.tls_prefer_server_ciphers;
    if config.tls_session_caching {
        let cache = SessionCache::new(config.tls_session_cache_size as usize, config.tls_session_cache_timeout);
        server.session_storage = Arc::new(cache);
    } else {
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
    }
    Ok(Arc::new(server))
}

fn unusable_authorities(error: rustls::server::VerifierBuilderError) -> TlsConfigError {
    rejected("tls-ca-cert-file")(Error::General(error.to_string()))
}

fn client_config(
    identity: Option<Identity>,
    roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<Arc<ClientConfig>, TlsConfigError> {
    let verifier = NodeVerifier { roots: roots.clone(), provider: provider.clone() };
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(versions).map_err(rejected("tls-protocols"))?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let Some(identity) = identity else { return Ok(Arc::new(builder.with_no_client_auth())) };
    let client = builder.with_client_auth_cert(identity.certificates, identity.key);
    Ok(Arc::new(client.map_err(rejected(identity.key_setting))?))
}

/// Accepts other nodes whose certificate comes from a trusted authority, whatever its names are.
///
/// As in Redis, the authority alone decides which peers are nodes. Nodes are often known by addresses that their
/// certificates do not contain.
#[derive(Debug)]
struct NodeVerifier {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
