//! Asks Redis Sentinel for the primary.
//!
//! One task polls each Sentinel, because a replaced primary may go on accepting writes without any sign. A Sentinel
//! names the new primary as soon as it is promoted, but publishes `+switch-master` only when the replicas follow it.

use super::HEAD_START;
use crate::command::cmd;
use crate::connection_events::ConnectionEventHub;
use crate::error::{Error, ErrorReply};
use crate::from_reply::FromReply;
use crate::io::{self, Dialer, RawConnection, Task, watch};
use crate::options::{Address, Options, Reads};
use crate::resp::Reply;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A Sentinel's configuration epoch, which grows with each failover, and its primary.
pub(super) type Report = Result<(u64, Address), Error>;

/// The Sentinels of one client.
pub(super) struct Sentinels {
    /// The latest report of each Sentinel.
    reports: watch::Receiver<Vec<Option<Report>>>,
    _tasks: Vec<Task>,
}

impl Sentinels {
    /// Starts polling, if the options name a service. Each changed report requests a refresh.
    pub(super) fn start(options: &Options, events: &Arc<ConnectionEventHub>) -> Result<Option<Self>, Error> {
        check_options(options)?;
        let Some(service) = &options.sentinel else { return Ok(None) };
        let dialer = Dialer::new(Options {
            user: options.sentinel_user.clone(),
            password: options.sentinel_password.clone(),
            database: 0,
            on_connect: Vec::new(),
            ..options.clone()
        })?;
        let (sender, reports) = watch::channel::<Vec<Option<Report>>>(vec![None; options.servers.len()]);
        let tasks = options.servers.iter().cloned().enumerate().map(|(index, address)| {
            let mut sentinel = Sentinel { dialer: dialer.clone(), address, service: service.clone(), connection: None };
            let sender = sender.clone();
            let events = Arc::clone(events);
            Task::start(async move {
                loop {
                    let report = Some(sentinel.report().await);
                    let has_changed = sender.borrow()[index] != report;
                    if has_changed {
                        sender.send_modify(|reports| reports[index] = report);
                        events.refresh_needed.notify_one();
                    }
                    io::sleep_until(Instant::now() + POLL_INTERVAL).await;
                }
            })
        });
        Ok(Some(Self { reports, _tasks: tasks.collect() }))
    }

    /// The report with the highest epoch. Waits for the first reports.
    pub(super) async fn primary(&self) -> Report {
        let mut receiver = self.reports.clone();
        let is_complete = |reports: &[Option<Report>]| reports.iter().all(Option::is_some);
        let _ = receiver.wait_for(|reports| is_complete(reports) || reports.iter().flatten().any(Result::is_ok)).await;
        let _ = io::with_deadline(Instant::now() + HEAD_START, receiver.wait_for(|reports| is_complete(reports))).await;
        let reports = receiver.borrow().clone();
        let best = reports.into_iter().flatten().min_by_key(|report| match report {
            Ok((epoch, _)) => Ok(Reverse(*epoch)),
            Err(error) => Err(matches!(error, Error::Unreachable { .. })),
        });
        best.unwrap_or(Err(Error::Unsendable("the client's runtime shut down")))
    }
}

fn check_options(options: &Options) -> Result<(), Error> {
    let problem = if options.sentinel_user.is_some() && options.sentinel_password.is_none() {
        "sentinel-user needs sentinel-password"
    } else if options.sentinel_password.is_some() && options.sentinel.is_none() {
        "a login for Sentinel needs the name of the service; set the option `sentinel`"
    } else if options.sentinel.is_some() && options.reads != Reads::Primary {
        "with Sentinel, the primary serves all reads; remove the option `reads`"
    } else {
        return Ok(());
    };
    Err(Error::Config(problem.to_owned()))
}

struct Sentinel {
    dialer: Dialer,
    address: Address,
    service: String,
    connection: Option<RawConnection>,
}

impl Sentinel {
    async fn report(&mut self) -> Report {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.dialer.dial(&self.address).await?.0,
        };
        // In this order, a failover between the two cannot pair the old primary with the new epoch.
        let [state, primary] =
            ["MASTER", "GET-MASTER-ADDR-BY-NAME"].map(|subcommand| cmd("SENTINEL").arg(subcommand).arg(&self.service));
        let state = self.dialer.query(&mut connection, &self.address, state).await?;
        let primary = self.dialer.query(&mut connection, &self.address, primary).await?;
        self.connection = Some(connection);
        if let Reply::Error(text) = primary {
            return Err(Error::Refused(ErrorReply::new(text)));
        }
        let primary = primary.as_slice().and_then(|fields| Address::of_primary(fields, &self.address));
        let unknown = || Error::Config(format!("the Sentinel {} monitors no service '{}'", self.address, self.service));
        Ok((parse_epoch(state).unwrap_or(0), primary.ok_or_else(unknown)?))
    }
}

/// Reads the reply to `SENTINEL MASTER`, which an ACL may deny.
fn parse_epoch(state: Reply) -> Option<u64> {
    u64::from_reply(HashMap::<String, Reply>::from_reply(state).ok()?.remove("config-epoch")?).ok()
}
