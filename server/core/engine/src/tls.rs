//! The certificates of a running node: how they are renewed, and when they expire.

use crate::clock::Clock;
use larder_config::{Config, LiveSettings};
use larder_tls::certificate::CertificateFacts;
use larder_tls::context::{ClientConfig, TlsContext};
use larder_tls::error::{TlsConfigError, TlsConfigProblem};
use larder_tls::file_stamps::FileStamps;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// How long before its end a certificate is worth a warning, and how often.
const WARN_BEFORE: Duration = Duration::from_secs(30 * 24 * 3600);
const WARN_EVERY: Duration = Duration::from_secs(24 * 3600);

/// What the rest of the node knows about the TLS of a connection.
#[derive(Default)]
pub struct ClientTls {
    pub is_on: AtomicBool,
    /// Whether the handshake is incomplete.
    pub is_in_handshake: AtomicBool,
    /// Whether the certificate has logged the client in, and its session does not know yet. It looks before the first command.
    pub has_new_login: AtomicBool,
}

/// What new connections use, and the files that it comes from.
#[derive(Default)]
pub struct NodeTls {
    context: RwLock<Arc<TlsContext>>,
    watch: Mutex<FileWatch>,
}

#[derive(Default)]
struct FileWatch {
    /// The files when they were last read, and when they were last looked at.
    loaded: FileStamps,
    seen: FileStamps,
    /// The last error, if it was that a file could not be read. The cause may pass without a change of the file.
    unreadable: Option<String>,
    /// When a warning was last logged, since 1970.
    warned: Option<Duration>,
}

impl NodeTls {
    pub fn context(&self) -> Arc<TlsContext> {
        self.context.read().clone()
    }

    /// For connections to other nodes of the cluster. `None` without `tls-cluster`.
    pub fn for_cluster(&self) -> Option<Arc<ClientConfig>> {
        self.context.read().cluster.as_ref().map(|cluster| cluster.client.clone())
    }

    /// Reads the files of the settings. New connections use them from now on.
    ///
    /// # Errors
    ///
    /// [`TlsConfigError`]. Nothing has changed then.
    pub fn load(&self, config: &Config) -> Result<(), TlsConfigError> {
        // If a file changes meanwhile, the next look finds that.
        let stamps = FileStamps::read(config);
        let context = TlsContext::load(config)?;
        *self.context.write() = Arc::new(context);
        let mut watch = self.watch.lock();
        *watch = FileWatch { loaded: stamps.clone(), seen: stamps, ..FileWatch::default() };
        Ok(())
    }

    /// Whether the files have changed since they were read, or could not be read. They must not have changed since the
    /// last look, because tools replace a certificate and its key one after the other.
    fn is_renewed(&self, config: &Config) -> bool {
        let stamps = FileStamps::read(config);
        let mut watch = self.watch.lock();
        let is_settled = watch.seen == stamps;
        watch.seen = stamps;
        let is_renewed = is_settled && (watch.loaded != watch.seen || watch.unreadable.is_some());
        if is_renewed {
            // Files with unusable content are not read again before they change.
            watch.loaded = watch.seen.clone();
        }
        is_renewed
    }

    /// Logs why changed files cannot be used, but not for every attempt to read them.
    fn report(&self, error: &TlsConfigError) {
        let unreadable = matches!(error.problem, TlsConfigProblem::Unreadable(..)).then(|| error.to_string());
        let mut watch = self.watch.lock();
        if unreadable.is_none() || watch.unreadable != unreadable {
            tracing::error!("the changed TLS certificates cannot be used, so the old ones remain in use: {error}");
        }
        watch.unreadable = unreadable;
    }

    /// The certificates that expire soon, if it is time for a warning.
    fn expiring(&self, now: Duration) -> Vec<(&'static str, CertificateFacts)> {
        let mut watch = self.watch.lock();
        if watch.warned.is_some_and(|warned| now < warned + WARN_EVERY) {
            return Vec::new();
        }
        watch.warned = Some(now);
        let context = self.context();
        let is_expiring = |facts: &CertificateFacts| facts.expires < now + WARN_BEFORE;
        let expiring = context.certificates().filter(|(_, facts)| is_expiring(facts));
        expiring.map(|(setting, facts)| (setting, facts.clone())).collect()
    }

    /// Reads certificates again if their files have changed, and warns before they expire. Called about once a second,
    /// by a thread that may wait for the disk.
    pub fn maintain(&self, settings: &LiveSettings, clock: &dyn Clock) {
        if self.context().server.is_none() {
            return;
        }
        let config = settings.config();
        if self.is_renewed(&config) {
            match self.load(&config) {
                Ok(()) => tracing::info!("the TLS certificates have changed: new connections use them"),
                Err(error) => self.report(&error),
            }
        }
        let now = clock.now();
        for (setting, facts) in self.expiring(now) {
            match facts.expires.checked_sub(now) {
                Some(left) => {
                    tracing::warn!(
                        "the certificate of {setting} expires in {} days: renew it",
                        left.as_secs() / 86_400
                    );
                }
                None => tracing::error!("the certificate of {setting} has expired: clients refuse it. Renew it"),
            }
        }
    }
}
