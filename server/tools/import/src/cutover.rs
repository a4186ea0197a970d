//! The last step of a move, up to the moment at which clients may switch.
//!
//! ```text
//! copy -> compare -> ready --line--> pause, copy and compare the rest -> switch
//!            |                           |
//!            +---------------------------+-- a difference, a signal, or no operator: refuse
//! ```

use crate::mirror::Mirror;
use crate::pause::{self, Pause};
use crate::{Event, ImportError, KeyProblem, OperatorInput, proof, switch};
use std::time::Instant;

pub fn run(mirror: &mut Mirror<'_>) -> Result<(), ImportError> {
    if let Some(address) = mirror.pair.source.replica() {
        return Err(ImportError::Replica(address, "source"));
    }
    let refused = |error| ImportError::CutoverRefused(Box::new(error));
    if mirror.pair.operator.has_lost_input() {
        return Err(refused(ImportError::InputClosed));
    }
    let can_pause = pause::is_possible(&mut mirror.pair.source)?;
    if can_pause {
        pause::check_sentinels(&mut mirror.pair.source)?;
        if let Some(warning) = pause::kill_warning(&mut mirror.pair.source)? {
            mirror.pair.warn(&warning);
        }
    } else if mirror.pair.job.is_unattended {
        return Err(ImportError::CannotPause);
    }
    mirror.start_copying(true)?;
    if let Some(obstacle) = proof::way_back_obstacle(&mut mirror.pair)? {
        mirror.pair.warn(&obstacle);
    }
    prepare(mirror, can_pause).map_err(refused)?;
    if !can_pause {
        finish(mirror, None).map_err(refused)?;
        return switch::watch_source(mirror);
    }
    let mut pause = begin_pause(mirror).map_err(refused)?;
    if let Err(error) = finish(mirror, Some(&mut pause)) {
        // If the pause has ended by itself, its reason comes first.
        return Err(match (pause.end(), error) {
            (_, lost @ ImportError::SourceLost) => lost,
            (Err(error), _) | (Ok(()), error) => refused(error),
        });
    }
    switch::run(mirror, pause)
}

/// Returns when the operator has agreed, and little is left to do.
fn prepare(mirror: &mut Mirror<'_>, can_pause: bool) -> Result<(), ImportError> {
    mirror.is_patient = true;
    mirror.pair.needs_input = true;
    mirror.step_until(|mirror| !mirror.is_scanning())?;
    mirror.pair.operator.notify(Event::Following);
    let is_tracked = mirror.source_watch.is_some();
    if is_tracked {
        check_equal(mirror)?;
        mirror.compare_all()?;
        mirror.get_close()?;
    }
    check_equal(mirror)?;
    ask(mirror, can_pause)?;
    // Without a pause, there is no second question.
    mirror.pair.needs_input = can_pause;
    if is_tracked {
        mirror.get_close()?;
    }
    mirror.is_patient = false;
    check_equal(mirror)
}

/// Follows the source until the operator agrees.
fn ask(mirror: &mut Mirror<'_>, can_pause: bool) -> Result<(), ImportError> {
    // A line that came before the question is no answer.
    mirror.pair.operator.take_input();
    mirror.pair.operator.notify(Event::Ready { can_pause });
    if mirror.pair.job.is_unattended {
        return Ok(());
    }
    mirror.pair.needs_input = false;
    let mut input = OperatorInput::None;
    mirror.keep_up(|mirror| {
        input = mirror.pair.operator.take_input();
        input != OperatorInput::None
    })?;
    if input == OperatorInput::Line { Ok(()) } else { Err(ImportError::InputClosed) }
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

fn begin_pause(mirror: &mut Mirror<'_>) -> Result<Pause, ImportError> {
    let pair = &mut mirror.pair;
    pause::check_sentinels(&mut pair.source)?;
    Pause::begin(&pair.source, pair.job.pause_max, pair.operator.interruptions())
}

/// Copies and compares the last changes, while nobody writes. From then on, the source's writes are counted.
fn finish(mirror: &mut Mirror<'_>, pause: Option<&mut Pause>) -> Result<(), ImportError> {
    let is_tracked = mirror.source_watch.is_some();
    mirror.pair.is_urgent = true;
    mirror.pair.deadline = (is_tracked || pause.is_some()).then(|| Instant::now() + mirror.pair.job.pause_max);
    if is_tracked {
        // Without a pause, keys still expire. Only a new value shows that somebody writes.
        let mut copied = None;
        while copied.replace(mirror.report.copied) != Some(mirror.report.copied) {
            mirror.retry(|mirror| mirror.pair.source.start_audit().map(drop))?;
            mirror.catch_up()?;
            if pause.is_some() && mirror.is_quiet().unwrap_or(false) {
                break;
            }
        }
    } else {
        mirror.retry(|mirror| mirror.pair.source.start_audit().map(drop))?;
        mirror.rescan();
        mirror.catch_up()?;
        mirror.compare_all()?;
    }
    mirror.recheck()?;
    mirror.report.verdict()?;
    if let Some(pause) = pause {
        pause.check(&mirror.pair.source)?;
        mirror.report.pause = Some(pause.started.elapsed());
    }
    Ok(())
}
