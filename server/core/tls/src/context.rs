//! The certificates and rules for new connections, as the settings and their files define them.

use crate::authorities::Authorities;
use crate::certificate::CertificateFacts;
use crate::ciphers;
use crate::error::{KEY_FLAG, TlsConfigError, TlsConfigProblem};
use crate::file_stamps::files_in;
use crate::identity::Identity;
use crate::odd_server_names::CIPHER_SUITES;
use crate::pem::PemFile;
use crate::session_cache::SessionCache;
use crate::verifier::{ClientCheck, ServerCheck};
use larder_config::choices::TlsClientAuth;
use larder_config::{Config, ConnectOptions};
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::NoServerSessionStorage;
pub use rustls::{ClientConfig, ServerConfig};
use rustls::{ConfigBuilder, ConfigSide, SupportedProtocolVersion, WantsVerifier, WantsVersions};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The TLS configuration for new connections. Existing ones keep their own.
#[derive(Clone, Debug, Default)]
pub struct TlsContext {
    /// For connections that the node accepts. `None` if no setting turns TLS on.
    pub server: Option<Arc<ServerConfig>>,
    /// For connections to other nodes. `None` without `tls-replication`, `tls-cluster` and `tls-sites`.
    pub client: Option<Arc<ClientConfig>>,
    /// `None` without `tls-cluster`.
    pub cluster: Option<ClusterTls>,
    /// For connections to other sites. `None` without `tls-sites`.
    pub sites: Option<Arc<ClientConfig>>,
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

fn read_identity(
    (setting, path): (&'static str, &Path),
    (key_setting, key_path): (&'static str, &Option<PathBuf>),
    password: &str,
) -> Result<Identity, TlsConfigError> {
    let file = PemFile::read(path).map_err(|problem| problem.of(setting))?;
    let missing = || TlsConfigProblem::Missing { needed_by: setting }.of(key_setting);
    let key_file =
        PemFile::read(key_path.as_deref().ok_or_else(missing)?).map_err(|problem| problem.of(key_setting))?;
    Identity::new((setting, &file), (key_setting, &key_file), password)
}

fn server_identity(config: &Config) -> Result<Option<Identity>, TlsConfigError> {
    let key = ("tls-key-file", &config.tls_key_file);
    let read = |path| read_identity(("tls-cert-file", path), key, &config.tls_key_file_pass);
    config.tls_cert_file.as_deref().map(read).transpose()
}

fn client_identity(config: &Config) -> Result<Option<Identity>, TlsConfigError> {
    let key = ("tls-client-key-file", &config.tls_client_key_file);
    let read = |path| read_identity(("tls-client-cert-file", path), key, &config.tls_client_key_file_pass);
    config.tls_client_cert_file.as_deref().map(read).transpose()
}

impl TlsContext {
    /// Reads all files, and checks that they fit together.
    ///
    /// # Errors
    ///
    /// [`TlsConfigError`], which names the setting.
    pub fn load(config: &Config) -> Result<TlsContext, TlsConfigError> {
        let connects = config.tls_replication || config.tls_cluster || config.tls_sites;
        if config.tls_port == 0 && !connects {
            return Ok(TlsContext::default());
        }
        let needed_by = match config.tls_port {
            0 if config.tls_cluster => "tls-cluster",
            0 if config.tls_sites => "tls-sites",
            0 => "tls-replication",
            _ => "tls-port",
        };
        let identity = server_identity(config)?;
        let identity = identity.ok_or_else(|| TlsConfigProblem::Missing { needed_by }.of("tls-cert-file"))?;
        let authorities = Arc::new(configured_authorities(config)?);
        if let Some(needed_by) = setting_that_needs_authorities(config).filter(|_| authorities.is_empty()) {
            return Err(TlsConfigProblem::Missing { needed_by }.of("tls-ca-cert-file"));
        }
        let identity = identity.completed_from(&authorities);
        let protocols = Protocols::of(config)?;
        let mut context = TlsContext {
            server_certificate: identity.facts(),
            authority: authorities.first_to_expire(),
            ..TlsContext::default()
        };
        if connects {
            let own = client_identity(config)?.map(|own| own.completed_from(&authorities));
            context.client_certificate = own.as_ref().and_then(Identity::facts);
            let check = ServerCheck::Authority(authorities.clone());
            let client = Arc::new(client_config(check, own.as_ref().or(Some(&identity)), &protocols));
            if config.tls_cluster {
                let bus = server_config(config, TlsClientAuth::Yes, &identity, &authorities, &protocols);
                context.cluster = Some(ClusterTls { bus, client: client.clone() });
            }
            context.sites = config.tls_sites.then(|| client.clone());
            context.client = Some(client);
        }
        context.server = Some(server_config(config, config.tls_auth_clients, &identity, &authorities, &protocols));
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

fn configured_authorities(config: &Config) -> Result<Authorities, TlsConfigError> {
    let mut authorities =
        read_authorities(("tls-ca-cert-file", &config.tls_ca_cert_file), ("tls-ca-cert-dir", &config.tls_ca_cert_dir))?;
    authorities.security_bits_min = ciphers::security_bits_min(&config.tls_ciphers)?;
    Ok(authorities)
}

/// The certificates of a file and of a folder. Each comes with the setting that names it.
fn read_authorities(
    (file_setting, file): (&'static str, &Option<PathBuf>),
    (folder_setting, folder): (&'static str, &Option<PathBuf>),
) -> Result<Authorities, TlsConfigError> {
    let read = |path: &Path| PemFile::read(path).and_then(|file| Authorities::of_file(&file));
    let mut authorities = Authorities::default();
    if let Some(path) = file {
        authorities.add(read(path).map_err(|problem| problem.of(file_setting))?);
    }
    if let Some(folder) = folder {
        // A folder may also have files of other kinds.
        for found in files_in(folder).iter().filter_map(|path| read(path).ok()) {
            authorities.add(found);
        }
        if authorities.is_empty() {
            return Err(TlsConfigProblem::Nothing(folder.clone(), "certificate").of(folder_setting));
        }
    }
    Ok(authorities)
}

fn setting_that_needs_authorities(config: &Config) -> Option<&'static str> {
    match config.tls_auth_clients {
        _ if config.tls_cluster => Some("tls-cluster"),
        _ if config.tls_replication => Some("tls-replication"),
        _ if config.tls_sites => Some("tls-sites"),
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
    let authorities = Arc::new(match (&options.cacert, &options.cacertdir) {
        _ if options.insecure => Authorities::default(),
        (None, None) => configured_authorities(config)?,
        (file, folder) => read_authorities(("--cacert", file), ("--cacertdir", folder))?,
    });
    if authorities.is_empty() && !options.insecure {
        return Err(TlsConfigProblem::Missing { needed_by: "TLS" }.of("--cacert"));
    }
    let identity = match &options.cert {
        Some(path) => {
            Some(read_identity(("--cert", path), (KEY_FLAG, &options.key), &config.tls_client_key_file_pass)?)
        }
        None if config.tls_client_cert_file.is_some() => client_identity(config)?,
        None => server_identity(config)?,
    };
    let identity = identity.map(|identity| identity.completed_from(&authorities));
    let check = if options.insecure {
        ServerCheck::Nothing
    } else if options.verify_host {
        ServerCheck::AuthorityAndHost(authorities)
    } else {
        ServerCheck::Authority(authorities)
    };
    Ok(Arc::new(client_config(check, identity.as_ref(), &Protocols::of(config)?)))
}

/// The configuration for a server that needs no client certificate. It allows all versions and ciphers.
pub fn anonymous_config(check: ServerCheck) -> ClientConfig {
    client_config(check, None, &Protocols::all())
}

/// The same for a database. `files` are those of `sslcert` and `sslkey`, and `protocols` is as in `tls-protocols`.
///
/// # Errors
///
/// [`TlsConfigError`], which names the option.
pub fn database_config(
    check: ServerCheck,
    files: Option<(PemFile, PemFile)>,
    key_password: &str,
    protocols: &str,
) -> Result<ClientConfig, TlsConfigError> {
    let identity =
        files.map(|(chain, key)| Identity::new(("sslcert", &chain), ("sslkey", &key), key_password)).transpose()?;
    let protocols = Protocols { versions: ciphers::versions(protocols)?, ..Protocols::all() };
    Ok(client_config(check, identity.as_ref(), &protocols))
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

/// The versions of TLS that are allowed, with at least one cipher for each.
struct Protocols {
    provider: CryptoProvider,
    versions: Vec<&'static SupportedProtocolVersion>,
}

impl Protocols {
    fn all() -> Protocols {
        #[expect(deprecated, reason = "the default provider of rustls needs more than a C compiler to build")]
        let provider = ring::default_provider();
        Protocols { provider, versions: rustls::ALL_VERSIONS.to_vec() }
    }

    fn of(config: &Config) -> Result<Protocols, TlsConfigError> {
        let mut provider = Protocols::all().provider;
        let versions = ciphers::versions(&config.tls_protocols)?;
        provider.cipher_suites =
            ciphers::suites(&config.tls_ciphers, &config.tls_ciphersuites, &versions, &CIPHER_SUITES)?;
        Ok(Protocols { provider, versions })
    }

    /// Starts the configuration of a client or a server.
    fn builder<Side: ConfigSide>(
        &self,
        start: impl FnOnce(Arc<CryptoProvider>) -> ConfigBuilder<Side, WantsVersions>,
    ) -> ConfigBuilder<Side, WantsVerifier> {
        let builder = start(Arc::new(self.provider.clone()));
        builder.with_protocol_versions(&self.versions).expect("every version has a cipher")
    }
}

fn server_config(
    config: &Config,
    client_auth: TlsClientAuth,
    identity: &Identity,
    authorities: &Arc<Authorities>,
    protocols: &Protocols,
) -> Arc<ServerConfig> {
    let builder = protocols.builder(ServerConfig::builder_with_provider);
    let builder = match client_auth {
        TlsClientAuth::No => builder.with_no_client_auth(),
        TlsClientAuth::Yes => builder.with_client_cert_verifier(Arc::new(ClientCheck::new(authorities, true))),
        TlsClientAuth::Optional => builder.with_client_cert_verifier(Arc::new(ClientCheck::new(authorities, false))),
    };
    let mut server = builder.with_cert_resolver(identity.resolver());
    server.ignore_client_order = config.tls_prefer_server_ciphers;
    if config.tls_session_caching {
        let cache = SessionCache::new(config.tls_session_cache_size as usize, config.tls_session_cache_timeout);
        server.session_storage = Arc::new(cache);
    } else {
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
    }
    Arc::new(server)
}

fn client_config(check: ServerCheck, identity: Option<&Identity>, protocols: &Protocols) -> ClientConfig {
    let builder = protocols.builder(ClientConfig::builder_with_provider);
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(check));
    match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    }
}
