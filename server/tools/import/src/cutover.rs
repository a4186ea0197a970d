//! The last step of a move.
//!
//! ```text
//! copy -> compare -> ready --line--> pause, copy and compare the rest -> switch --line--> close clients, resume
//!            |                           |                                  |
//!            +-- a difference: refuse ---+                                  +-- the source changes: fail
//! ```

use crate::mirror::Mirror;
use crate::pause::{self, Pause};
use crate::{Event, ImportError, KeyProblem, OperatorInput};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time that clients get to connect to the source again, before they are named.
const RECONNECT_TIME: Duration = Duration::from_secs(1);

pub fn run(mirror: &mut Mirror<'_>) -> Result<(), ImportError> {
    if let Some(address) = mirror.pair.source.replica() {
        return Err(ImportError::Replica(address, "source"));
    }
    let can_pause = pause::is_possible(&mut mirror.pair.source)?;
    mirror.start_copying()?;
    let refused = |error| ImportError::CutoverRefused(Box::new(error));
    prepare(mirror, can_pause).map_err(refused)?;
    let pause = can_pause.then(|| Pause::begin(&mirror.pair.source)).transpose().map_err(refused)?;
    finish(mirror, pause.as_ref()).map_err(refused)?;
    pause.map_or(Ok(()), |pause| hold(mirror, pause))
}

/// Returns when the operator has agreed, and little is left to do.
fn prepare(mirror: &mut Mirror<'_>, can_pause: bool) -> Result<(), ImportError> {
    mirror.is_patient = true;
    mirror.step_until(|mirror| !mirror.is_scanning())?;
    mirror.pair.operator.notify(Event::Following);
    let is_tracked = mirror.source_watch.is_some();
    if is_tracked {
        check_equal(mirror)?;
        mirror.compare_all()?;
        mirror.step_until(|mirror| mirror.is_close())?;
    }
    check_equal(mirror)?;
    // A line that came before the question is no answer.
    mirror.pair.operator.take_input();
    mirror.pair.operator.notify(Event::Ready { can_pause });
    mirror.keep_up(|mirror| mirror.pair.operator.take_input() != OperatorInput::None)?;
    if is_tracked {
        mirror.step_until(|mirror| mirror.is_close())?;
    }
    mirror.is_patient = false;
    check_equal(mirror)
}

/// Fails if the pause would not make the sides equal.
fn check_equal(mirror: &mut Mirror<'_>) -> Result<(), ImportError> {
    mirror.recheck()?;
    let busy = mirror.report.not_copied.named.values().filter(|problem| **problem == KeyProblem::Busy).count();
    match mirror.report.verdict() {
        Err(ImportError::NotCopied(keys)) if keys == busy as u64 && mirror.report.differences.count() == 0 => Ok(()),
        verdict => verdict,
    }
}

/// Copies and compares the last changes, while nobody writes.
fn finish(mirror: &mut Mirror<'_>, pause: Option<&Pause>) -> Result<(), ImportError> {
    let is_tracked = mirror.source_watch.is_some();
    mirror.pair.is_urgent = true;
    mirror.pair.deadline = (is_tracked || pause.is_some()).then(|| Instant::now() + mirror.pair.job.pause_max);
    if is_tracked {
        // Without a pause, keys still expire. Only a new value shows that somebody writes.
        let mut copied = None;
        while copied.replace(mirror.report.copied) != Some(mirror.report.copied) {
            mirror.catch_up()?;
            if pause.is_some() && mirror.is_quiet()? {
                break;
            }
        }
    } else {
        mirror.rescan();
        mirror.catch_up()?;
        mirror.compare_all()?;
    }
    mirror.recheck()?;
    mirror.report.verdict()?;
    if pause.is_some_and(Pause::has_lapsed) {
        return Err(ImportError::PauseLapsed);
    }
    mirror.report.pause = pause.map(|pause| pause.started.elapsed());
    Ok(())
}

/// Keeps the source paused while the clients switch.
fn hold(mirror: &mut Mirror<'_>, mut pause: Pause) -> Result<(), ImportError> {
    mirror.stop_comparing();
    mirror.pair.operator.take_input();
    mirror.pair.operator.notify(Event::Switch(mirror.report.pause.unwrap_or_default()));
    let mut is_last = false;
    let mut is_intact = true;
    while is_intact && !is_last {
        std::thread::sleep(POLL_INTERVAL);
        is_last = mirror.pair.operator.wants_stop() || mirror.pair.operator.take_input() == OperatorInput::Line;
        is_intact = mirror.is_quiet().unwrap_or(false) && !pause.has_lapsed();
    }
    let late_writes = mirror.source_watch.take().map(|watch| watch.take().0).unwrap_or_default();
    late_writes.iter().for_each(|key| _ = mirror.report.differences.add(0, key, KeyProblem::LateWrite));
    match pause.end(true) {
        Err(error @ ImportError::Refused { .. }) => {
            mirror.pair.warn(&format!("{error}. Writes that waited may run there"))
        }
        ended => is_intact &= ended.is_ok(),
    }
    if !is_intact {
        return Err(ImportError::PauseLapsed);
    }
    std::thread::sleep(RECONNECT_TIME);
    let clients = pause::other_clients(&mirror.pair.source).unwrap_or_default();
    if let Some(first) = clients.first() {
        let count = clients.len();
        mirror.pair.warn(&format!(
            "clients have connected to the source again: {count}, such as {first}. Their writes stay there"
        ));
    }
    Ok(())
}
