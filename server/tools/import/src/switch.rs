//! The end of a cutover: the source stays paused while the clients switch, and is then watched for those that have not.
//!
//! ```text
//! switch --line or signal--> close the clients, resume --a moment--> name who still writes or subscribes
//!    |
//!    +-- a hangup, closed input, the time limit, or a change of either side: resume, and fail
//! ```

use crate::mirror::Mirror;
use crate::pause::Pause;
use crate::side::Side;
use crate::values::{self, KeyState, ReadOptions};
use crate::watch::Watch;
use crate::{Event, ImportError, KeyProblem, OperatorInput, clients, pair};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long the source is watched after the switch. Client libraries send a failed command again after a backoff.
const WATCH_TIME: Duration = Duration::from_secs(5);

/// How long a side may be unavailable once the operator has confirmed the switch.
const OUTAGE_MAX: Duration = Duration::from_secs(3);

/// The keys of one round trip.
const BATCH_KEYS: usize = 1000;

pub fn run(mirror: &mut Mirror<'_>, mut pause: Pause) -> Result<(), ImportError> {
    pause.hold(mirror.pair.job.switch_max);
    // A line or a signal that came before the question is no answer.
    let has_input = mirror.pair.operator.take_input() != OperatorInput::Closed;
    let is_attended = if has_input { Ok(()) } else { Err(ImportError::InputClosed) };
    pair::check_interruptions(mirror.pair.operator, 0)
        .and(is_attended)
        .map_err(|error| ImportError::CutoverRefused(Box::new(error)))?;
    mirror.hand_over_target();
    mirror.pair.source.history.flushes = 0;
    mirror.pair.operator.notify(Event::Switch(mirror.report.pause.unwrap_or_default()));
    let switched = wait(mirror, &mut pause).and_then(|()| disconnect_clients(mirror, &mut pause));
    match pause.end().and(switched) {
        Ok(()) => watch_source(mirror),
        Err(error) => Err(explain_failure(mirror, error)),
    }
}

/// Finds out which side has all keys after the pause has ended too early, and names those that only the source has.
fn explain_failure(mirror: &mut Mirror<'_>, error: ImportError) -> ImportError {
    let is_gone =
        |side: &mut Side| side.refresh().is_err_and(|error| error.is_temporary()) || !side.history.rewound.is_empty();
    // The writes that have waited run now.
    std::thread::sleep(POLL_INTERVAL);
    let is_source_gone = is_gone(&mut mirror.pair.source);
    if is_gone(&mut mirror.pair.target) {
        let is_source_whole = !is_source_gone && mirror.pair.source.history.flushes == 0;
        return if is_source_whole { ImportError::TargetGone } else { ImportError::BothGone };
    }
    if is_source_gone {
        return ImportError::SourceGone;
    }
    let has_lapsed = matches!(error, ImportError::PauseLapsed);
    // The error stands without the names.
    _ = name_written_keys(mirror, if has_lapsed { &KeyProblem::WriteInPause } else { &KeyProblem::LateWrite });
    let writes = mirror.pair.source.foreign_writes().unwrap_or_default();
    ImportError::SwitchFailed { cause: Box::new(error), writes }
}

/// Returns when the operator has confirmed the switch, and both sides are still as they were compared.
fn wait(mirror: &mut Mirror<'_>, pause: &mut Pause) -> Result<(), ImportError> {
    let deadline = Instant::now() + mirror.pair.job.switch_max;
    let unaccounted = mirror.pair.source.roles.unaccounted.clone();
    let mut confirmed = None;
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let operator = &mut mirror.pair.operator;
        operator.notify(Event::Switching(deadline.saturating_duration_since(Instant::now())));
        if confirmed.is_none() {
            let input = operator.take_input();
            if input == OperatorInput::Line || operator.interruptions().stops() > 0 {
                confirmed = Some(Instant::now());
            } else if input == OperatorInput::Closed {
                return Err(ImportError::InputClosed);
            }
        }
        let checked = check_sides(mirror);
        let roles = &mirror.pair.source.roles;
        if roles.has_sentinels
            && let Some(replica) = roles.unaccounted.difference(&unaccounted).next()
        {
            return Err(ImportError::ReplicaGone(replica.clone()));
        }
        pause.check(&mirror.pair.source)?;
        match checked {
            Ok(()) if confirmed.is_some() => return Ok(()),
            Ok(()) => {}
            Err(error) if error.is_temporary() && confirmed.is_none_or(|time| time.elapsed() < OUTAGE_MAX) => {
                mirror.pair.warn(&format!("{error}; trying again"));
            }
            Err(error) => return Err(error),
        }
    }
}

/// Fails if the source has taken a write, or if either side may have lost one.
fn check_sides(mirror: &mut Mirror<'_>) -> Result<(), ImportError> {
    let source = &mut mirror.pair.source;
    source.refresh()?;
    let is_unchanged = if source.audit.is_some() { source.foreign_writes()?.is_empty() } else { mirror.is_quiet()? };
    if !is_unchanged || !mirror.pair.source.history.rewound.is_empty() {
        return Err(ImportError::PauseLapsed);
    }
    mirror.pair.target.refresh()?;
    // Clients may already use the target, so evictions fail the import only at its end.
    mirror.report.evicted = mirror.pair.target.history.evicted;
    if mirror.pair.target.history.flushes > 0 {
        mirror.pair.warn("a client has flushed a database of the target during the switch");
    }
    if !mirror.pair.target.history.rewound.is_empty() { Err(ImportError::TargetGone) } else { Ok(()) }
}

/// Closes the connections of the source, so that the writes that wait never run, and subscribers look for the new address.
fn disconnect_clients(mirror: &mut Mirror<'_>, pause: &mut Pause) -> Result<(), ImportError> {
    let pair = &mut mirror.pair;
    let mut warnings = Vec::new();
    for (kind, name) in [("normal", "clients"), ("pubsub", "subscribers")] {
        if let Some(found) = patiently(|| clients::describe(&mut pair.source, kind))? {
            warnings.push(format!("{name} of the source are disconnected: {found}"));
        }
    }
    match patiently(|| clients::close_all(&mut pair.source)) {
        Err(error @ ImportError::Refused { .. }) => {
            warnings = vec![format!("{error}. Writes that waited may run there")]
        }
        closed => closed?,
    }
    for warning in &warnings {
        pair.warn(warning);
    }
    // The connections for the changes were closed too.
    if mirror.source_watch.take().is_some() {
        mirror.source_watch = patiently(|| Watch::start(&mut pair.source))?;
    }
    // The waits that have ended in the pause are no writes, even if keys expire after it.
    if !patiently(|| pair.source.refresh().and_then(|()| pair.source.foreign_writes()))?.is_empty() {
        return Err(ImportError::PauseLapsed);
    }
    patiently(|| pair.source.start_audit())?;
    pause.check(&pair.source)
}

/// Watches the source for a moment after the clients should have left. Fails if any still writes there, or if the
/// target has lost its keys meanwhile.
pub fn watch_source(mirror: &mut Mirror<'_>) -> Result<(), ImportError> {
    let source = &mut mirror.pair.source;
    source.history.uncounted.clear();
    source.history.flushes = 0;
    let counted = source.map.primaries.clone();
    std::thread::sleep(WATCH_TIME);
    let unwatched = |error| ImportError::Unwatched(Box::new(error));
    let writes = patiently(|| source.refresh().and_then(|()| source.foreign_writes()));
    let has_new_primary = source.map.primaries.iter().any(|address| !counted.contains(address));
    let is_uncounted = has_new_primary || !source.history.uncounted.is_empty();
    let is_source_whole = writes.is_ok() && !is_uncounted && !source.history.has_lost_data();
    if has_lost_keys(&mut mirror.pair.target)? {
        return Err(if is_source_whole { ImportError::TargetGone } else { ImportError::BothGone });
    }
    mirror.report.evicted = mirror.pair.target.history.evicted;
    let writes = writes.map_err(unwatched)?;
    for (kind, warning) in [
        ("normal", "clients are connected to the source, where their writes would stay"),
        ("pubsub", "subscribers are connected to the source, where they miss the target's messages"),
    ] {
        if let Ok(Some(clients)) = clients::describe(&mut mirror.pair.source, kind) {
            mirror.pair.warn(&format!("{warning}: {clients}"));
        }
    }
    if let Some(subscribers) = clients::describe_replica_subscribers(&mirror.pair.source) {
        mirror.pair.warn(&format!("subscribers of the source's replicas miss the target's messages: {subscribers}"));
    }
    if mirror.pair.source.audit.is_none() && !is_uncounted {
        return name_written_keys(mirror, &KeyProblem::LateWrite).map_err(unwatched);
    }
    if writes.is_empty() && !is_uncounted {
        return Ok(());
    }
    // The error stands without the names.
    _ = name_written_keys(mirror, &KeyProblem::LateWrite);
    Err(if writes.is_empty() { unwatched(ImportError::Uncounted) } else { ImportError::LateWrites(writes) })
}

/// Whether the target may have lost keys since it was handed to the clients.
fn has_lost_keys(target: &mut Side) -> Result<bool, ImportError> {
    match patiently(|| target.refresh()) {
        Ok(()) => Ok(!target.history.rewound.is_empty()),
        Err(error) if error.is_temporary() => Ok(true),
        Err(error) => Err(error),
    }
}

/// Records the keys that the source has reported. One that neither side has was only reported for its expiry.
fn name_written_keys(mirror: &mut Mirror<'_>, problem: &KeyProblem) -> Result<(), ImportError> {
    let Some(watch) = &mirror.source_watch else { return Ok(()) };
    let caught_up = watch.catch_up();
    let reported = watch.take().keys;
    let keys: Vec<&[u8]> = reported.iter().map(Vec::as_slice).collect();
    let pair = &mut mirror.pair;
    for database in pair.source.databases.clone() {
        for keys in keys.chunks(BATCH_KEYS) {
            let on_source = exist(&mut pair.source, database, keys)?;
            let on_target = exist(&mut pair.target, database, keys)?;
            for (at, key) in keys.iter().enumerate() {
                if on_source[at] || on_target[at] && pair.ownership.has(database, key) {
                    mirror.report.differences.add(database, key, problem.clone());
                }
            }
        }
    }
    caught_up
}

fn exist(side: &mut Side, database: u64, keys: &[&[u8]]) -> Result<Vec<bool>, ImportError> {
    let states = values::read(side, database, keys, ReadOptions { value: false, labels: false, idle_time: false })?;
    Ok(states.iter().map(|state| !matches!(state, KeyState::Absent)).collect())
}

/// Repeats work during a short outage.
fn patiently<T>(mut work: impl FnMut() -> Result<T, ImportError>) -> Result<T, ImportError> {
    let started = Instant::now();
    loop {
        match work() {
            Err(error) if error.is_temporary() && started.elapsed() < OUTAGE_MAX => std::thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}
