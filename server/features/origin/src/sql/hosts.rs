//! The hosts of a URL, and the order in which they are tried.

use super::database_url::{DatabaseUrl, invalid};
use super::failures::SqlError;
use crate::config::OriginFileProblem;
use parking_lot::Mutex;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long one of several hosts may take, unless the URL says so.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// For how long a host that has not answered is tried last. Otherwise each load would spend its time there.
const REST: Duration = Duration::from_secs(10);

pub(super) struct HostList<H> {
    /// Each with the end of its rest.
    hosts: Vec<(Arc<H>, Mutex<Option<Instant>>)>,
    connect_timeout: Option<Duration>,
    is_shuffled: bool,
}

/// Gives a host a rest when it is dropped, as happens when the load ends before the host answers.
struct Silence<'a>(Option<&'a Mutex<Option<Instant>>>);

impl Drop for Silence<'_> {
    fn drop(&mut self) {
        if let Some(rest) = self.0 {
            *rest.lock() = Some(Instant::now() + REST);
        }
    }
}

/// The port of each host, from a list with one for each or one for all.
pub(super) fn ports(list: Option<String>, hosts: usize, default: u16) -> Result<Vec<u16>, OriginFileProblem> {
    let parse = |text: &str| if text.is_empty() { Some(default) } else { text.parse().ok() };
    match list.unwrap_or_default().split(',').map(parse).collect::<Option<Vec<u16>>>() {
        Some(ports) if ports.len() == 1 => Ok(ports.repeat(hosts)),
        Some(ports) if ports.len() == hosts => Ok(ports),
        _ => Err(invalid("port", "must be one number, or one for each host")),
    }
}

impl<H> HostList<H> {
    /// Reads the options `connect_timeout`, `connect_timeout_ms` and `load_balance_hosts`.
    pub(super) fn new(hosts: Vec<H>, url: &DatabaseUrl) -> Result<HostList<H>, OriginFileProblem> {
        let time = |name: &str, unit: Duration| {
            let number = url.text(name).map(|text| text.parse::<u32>()).transpose();
            number.map(|number| number.map(|it| unit * it)).map_err(|_| invalid(name, "must be a number"))
        };
        let named = time("connect_timeout", Duration::from_secs(1))?;
        let named = named.or(time("connect_timeout_ms", Duration::from_millis(1))?).filter(|time| !time.is_zero());
        let is_shuffled = match url.text("load_balance_hosts").as_deref() {
            None | Some("disable" | "false") => false,
            Some("random" | "true") => true,
            Some(_) => return Err(invalid("load_balance_hosts", "must be disable or random")),
        };
        Ok(HostList {
            connect_timeout: named.or((hosts.len() > 1).then_some(CONNECT_TIMEOUT)),
            hosts: hosts.into_iter().map(|host| (Arc::new(host), Mutex::default())).collect(),
            is_shuffled,
        })
    }

    pub(super) fn has_several(&self) -> bool {
        self.hosts.len() > 1
    }

    #[cfg(test)]
    pub(super) fn all(&self) -> impl Iterator<Item = &H> {
        self.hosts.iter().map(|(host, _)| &**host)
    }

    /// Tries the hosts until one accepts or refuses the login. Otherwise it returns the last error.
    pub(super) async fn connect<T>(
        &self,
        attempt: impl AsyncFn(&Arc<H>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let now = Instant::now();
        let random = RandomState::new();
        let mut order: Vec<_> = self.hosts.iter().enumerate().collect();
        order.sort_by_cached_key(|(at, (_, rest))| {
            (*rest.lock() > Some(now), if self.is_shuffled { random.hash_one(at) } else { 0 })
        });
        let timed_out = || SqlError::Connection("the connection has timed out".to_owned());
        let mut last_error = timed_out();
        for (_, (host, rest)) in order {
            let mut silence = Silence(Some(rest));
            let limit = self.connect_timeout.unwrap_or(Duration::MAX);
            let Ok(result) = timeout(limit, attempt(host)).await else {
                last_error = timed_out();
                continue;
            };
            silence.0 = None;
            match result {
                Err(error) if !error.is_refused_login() => last_error = error,
                result => return result,
            }
        }
        Err(last_error)
    }
}
