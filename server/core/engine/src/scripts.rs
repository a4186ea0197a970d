//! The registry of known and running scripts.
//!
//! One lock protects the texts. Each thread keeps compiled copies of the scripts that it has run, so that it looks up
//! each one only once.

use larder_base::hash::ProcessHasher;
use larder_script::Script;
use larder_script::digest::ScriptDigest;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;

/// The maximum number of scripts that are kept because `EVAL` ran them, as in Redis 7.4. Scripts of `SCRIPT LOAD` are
/// kept until `SCRIPT FLUSH`.
const TEMPORARY_MAX: usize = 500;

/// The last generation of any registry in the process. In tests, the nodes of a process share threads.
static LAST_GENERATION: AtomicU64 = AtomicU64::new(1);

pub struct ScriptRegistry {
    texts: Mutex<ScriptTexts>,
    /// Changes when all scripts are removed.
    generation: AtomicU64,
    /// The number of temporary scripts so far, which is the clock for their last use. Changes under the lock of `texts`.
    additions: AtomicU64,
    /// The number of scripts that were removed to make room for others.
    pub evicted: AtomicU64,
    runs: Box<[ScriptRun]>,
    /// Whether the node is stopping, so that long scripts must end.
    stopping: AtomicBool,
}

#[derive(Default)]
struct ScriptTexts {
    all: HashMap<ScriptDigest, Arc<Script>, ProcessHasher>,
    /// The scripts that only `EVAL` has added, each with the time at which it was queued. The oldest comes first.
    temporary: VecDeque<(ScriptDigest, u64)>,
    bytes: usize,
}

/// The script that a thread runs, on its own cache lines.
#[repr(align(128))]
#[derive(Default)]
struct ScriptRun {
    /// The start time in milliseconds since 1970, with one of the states below in the lowest bits. 0 if no script runs.
    state: AtomicU64,
    /// Bytes of the thread's interpreter.
    bytes: AtomicU64,
    /// The function that runs, once it has taken about a millisecond.
    function: Mutex<Option<RunningFunction>>,
}

/// A running function, for `FUNCTION STATS`.
#[derive(Clone, Debug)]
pub struct RunningFunction {
    pub name: Vec<u8>,
    /// The words of the command that has called it.
    pub command: Vec<Vec<u8>>,
    pub began: Instant,
}

const STATE_BITS: u32 = 3;
const READS: u64 = 1;
const HAS_WRITTEN: u64 = 2;
const KILLED: u64 = 3;
/// Added to the others if the script is a function.
const FUNCTION: u64 = 4;

/// How long a script must have run before `SCRIPT KILL` ends it. The user means a script that hangs, not one that
/// happens to run at that moment.
pub(crate) const KILLED_FROM_MS: u64 = 100;

/// A script of `EVAL`, or a function of a library. Each has its own command to kill it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptKind {
    Eval,
    Function,
}

/// The result of `SCRIPT KILL` or `FUNCTION KILL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillOutcome {
    Done,
    /// No script runs, or none has run for long enough.
    Nothing,
    /// Only the other command kills what runs.
    OtherKind,
    /// The script has written something.
    Refused,
}

impl ScriptRegistry {
    pub fn new(threads: usize) -> ScriptRegistry {
        let generation = AtomicU64::new(LAST_GENERATION.fetch_add(1, Relaxed));
        ScriptRegistry {
            texts: Mutex::default(),
            generation,
            additions: AtomicU64::new(0),
            evicted: AtomicU64::new(0),
            runs: (0..threads).map(|_| ScriptRun::default()).collect(),
            stopping: AtomicBool::new(false),
        }
    }

    /// A number that changes whenever all scripts are removed.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    pub fn find(&self, digest: ScriptDigest) -> Option<Arc<Script>> {
        self.texts.lock().all.get(&digest).cloned()
    }

    /// Adds a script. A `temporary` one is removed again when it has not been used while enough others came.
    pub fn keep(&self, script: Arc<Script>, temporary: bool) {
        let texts = &mut *self.texts.lock();
        let digest = script.digest;
        let is_new = !texts.all.contains_key(&digest);
        if is_new {
            texts.bytes += script.len();
            texts.all.insert(digest, script);
        }
        if !temporary {
            texts.temporary.retain(|(other, _)| *other != digest);
        } else if is_new {
            let now = self.additions.fetch_add(1, Relaxed) + 1;
            self.make_room(texts, now);
            texts.temporary.push_back((digest, now));
        }
    }

    /// Makes room for a temporary script. One that was used since it was queued goes to the back of the queue.
    fn make_room(&self, texts: &mut ScriptTexts, now: u64) {
        while texts.temporary.len() >= TEMPORARY_MAX
            && let Some((oldest, queued)) = texts.temporary.pop_front()
        {
            if texts.all.get(&oldest).is_some_and(|script| script.last_use() > queued) {
                texts.temporary.push_back((oldest, now));
            } else if let Some(gone) = texts.all.remove(&oldest) {
                texts.bytes -= gone.len();
                gone.mark_removed();
                self.evicted.fetch_add(1, Relaxed);
            }
        }
    }

    /// Records that a script is called, which keeps it in the registry.
    #[inline]
    pub fn mark_used(&self, script: &Script) {
        script.mark_used(self.additions.load(Relaxed));
    }

    /// Removes all scripts. Running ones continue.
    pub fn flush(&self) {
        let gone = std::mem::take(&mut *self.texts.lock());
        self.generation.store(LAST_GENERATION.fetch_add(1, Relaxed), Relaxed);
        drop(gone);
    }

    /// The number of scripts and the bytes of their texts.
    pub fn size(&self) -> (usize, usize) {
        let texts = self.texts.lock();
        (texts.all.len(), texts.bytes)
    }

    /// Bytes of all interpreters.
    pub fn interpreter_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.bytes.load(Relaxed)).sum()
    }

    pub fn note_bytes(&self, thread: usize, bytes: usize) {
        self.runs[thread].bytes.store(bytes as u64, Relaxed);
    }

    /// Records that a thread starts a script.
    #[inline]
    pub fn begin(&self, thread: usize, now_ms: u64, kind: ScriptKind) {
        let function = if kind == ScriptKind::Function { FUNCTION } else { 0 };
        self.runs[thread].state.store(now_ms << STATE_BITS | function | READS, Relaxed);
    }

    /// Sets the function that a thread runs, until the next call.
    pub fn set_running_function(&self, thread: usize, function: Option<RunningFunction>) {
        *self.runs[thread].function.lock() = function;
    }

    /// The function that has run for the longest time, if it has taken more than about a millisecond.
    pub fn running_function(&self) -> Option<RunningFunction> {
        let running = self.runs.iter().filter_map(|run| run.function.lock().clone());
        running.min_by_key(|function| function.began)
    }

    /// Records that a thread's script is about to write, after which it cannot be killed. Returns whether it was killed
    /// before.
    pub fn note_write(&self, thread: usize) -> bool {
        let written = |state: u64| (state & KILLED != KILLED).then_some(state & !KILLED | HAS_WRITTEN);
        self.runs[thread].state.try_update(Relaxed, Relaxed, written).is_err()
    }

    /// Whether a thread's script was killed before it wrote anything.
    pub fn is_killed(&self, thread: usize) -> bool {
        self.runs[thread].state.load(Relaxed) & KILLED == KILLED
    }

    #[inline]
    pub fn end(&self, thread: usize) {
        self.runs[thread].state.store(0, Relaxed);
    }

    /// Sets whether the node is stopping. Then long scripts end, even after they have written.
    pub fn set_stopping(&self, are_stopping: bool) {
        self.stopping.store(are_stopping, Relaxed);
    }

    pub fn are_stopping(&self) -> bool {
        self.stopping.load(Relaxed)
    }

    /// Kills the script of this kind that has run for the longest time. If clients already get `BUSY` (`is_busy`), it
    /// need not have run for long.
    pub fn kill(&self, now_ms: u64, kind: ScriptKind, is_busy: bool) -> KillOutcome {
        let mut kill = KillOutcome::Nothing;
        let mut running: Vec<(u64, &ScriptRun)> = self.runs.iter().map(|run| (run.state.load(Relaxed), run)).collect();
        running.retain(|(state, _)| *state != 0 && (is_busy || (state >> STATE_BITS) + KILLED_FROM_MS <= now_ms));
        running.sort_by_key(|(state, _)| *state);
        for (state, run) in running {
            let killed = state & !KILLED | KILLED;
            match state & KILLED {
                READS | KILLED if (state & FUNCTION != 0) != (kind == ScriptKind::Function) => {
                    kill = KillOutcome::OtherKind;
                }
                KILLED => return KillOutcome::Done,
                READS if run.state.compare_exchange(state, killed, Relaxed, Relaxed).is_ok() => {
                    return KillOutcome::Done;
                }
                _ => kill = KillOutcome::Refused,
            }
        }
        kill
    }
}
