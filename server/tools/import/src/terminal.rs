//! The terminal's side of `larder import`: progress, questions, and the result.

use crate::flags::{ImportCommand, ImportMode};
use crate::{CheckReport, Event, ImportError, KeyProblems, Operator, OperatorInput, Progress, Report};
use larder_base::number::round_to;
use larder_base::progress::ProgressLine;
use larder_base::quote::push_quoted;
use larder_base::{duration, memory};
use larder_process::interruptions::Interruptions;
use serde_json::{Value, json};
use std::io::{self, BufRead, IsTerminal, Write};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The keys that are listed for people. JSON has more.
const SHOWN_KEYS_MAX: usize = 20;

/// The lines of input that are read ahead.
const LINES_MAX: usize = 100;

/// Why the command exits with 1.
#[derive(Debug, thiserror::Error)]
pub enum ImportFailure {
    #[error("{0}")]
    Import(#[from] ImportError),
    #[error("cannot handle signals: {0}")]
    Signals(#[from] io::Error),
    #[error("problems that the check has found: {0}")]
    Problems(usize),
}

/// Runs `larder import`.
///
/// # Errors
///
/// [`ImportFailure`], which says what to do.
pub fn run(job: &ImportCommand) -> Result<(), ImportFailure> {
    let started = Instant::now();
    let mut terminal = Terminal {
        job,
        line: ProgressLine::on_terminal(),
        shown_at: started,
        interruptions: Interruptions::listen()?,
        input: None,
    };
    if job.mode == ImportMode::Check {
        let report = crate::check(job, &mut terminal)?;
        terminal.print(check_json(&report), &check_text(&report));
        return if report.problems.is_empty() { Ok(()) } else { Err(ImportFailure::Problems(report.problems.len())) };
    }
    let mut report = Report::default();
    let result = crate::run(job, &mut terminal, &mut report);
    let seconds = started.elapsed().as_secs_f64();
    if result.is_ok() || job.json || report.copied + report.deleted + report.compared + report.not_copied.count() > 0 {
        let mut fields = report_json(&report, seconds);
        fields["error"] = json!(result.as_ref().err().map(ToString::to_string));
        terminal.print(fields, &report_text(&report, job.mode, seconds, result.is_ok()));
    }
    Ok(result?)
}

struct Terminal<'a> {
    job: &'a ImportCommand,
    line: ProgressLine,
    shown_at: Instant,
    interruptions: Interruptions,
    /// The lines of standard input. It is only read when a cutover asks, so that other imports can run in the background.
    input: Option<mpsc::Receiver<()>>,
}

impl Terminal<'_> {
    /// The import goes on if nobody reads its output.
    fn print(&mut self, fields: Value, text: &str) {
        self.line.set("");
        _ = if self.job.json { writeln!(io::stdout(), "{fields}") } else { writeln!(io::stdout(), "{text}") };
    }

    fn warn(&mut self, fields: Value, text: &str) {
        if self.job.json {
            return self.print(fields, text);
        }
        self.line.set("");
        _ = writeln!(io::stderr(), "warning: {text}");
    }

    fn show_ready(&mut self, can_pause: bool) {
        let limit = duration::format(self.job.switch_max);
        let text = match (can_pause, self.job.is_unattended) {
            (true, false) => {
                format!("Ready. Press Enter to pause the writes of the source. Clients then have {limit} to switch.")
            }
            (true, true) => format!("Ready. Pausing the writes of the source. Clients then have {limit} to switch."),
            (false, _) => "Ready. The source cannot be paused: stop its writers, then press Enter.".to_owned(),
        };
        self.print(json!({"event": "ready", "can_pause": can_pause}), &text);
    }

    fn show_switch(&mut self, pause: Duration) {
        let pause_ms = pause.as_millis() as u64;
        let answer = if self.job.is_unattended { "send SIGTERM or press" } else { "press Enter or" };
        self.print(
            json!({"event": "switch", "pause_ms": pause_ms, "switch_max_ms": self.job.switch_max.as_millis() as u64}),
            &format!(
                "The target is equal to the source, after a pause of {pause_ms} ms. Point the clients at the target.\n\
                 Then {answer} Ctrl-C, which disconnects the clients of the source and ends the pause."
            ),
        );
    }

    fn show(&mut self, Progress { scan, is_comparing, copied, waiting, lag }: Progress) {
        if self.shown_at.elapsed() < Duration::from_millis(if self.job.json { 1000 } else { 100 }) {
            return;
        }
        self.shown_at = Instant::now();
        if self.job.json {
            let (scanned, keys) = scan.unzip();
            let fields = json!({
                "event": "progress", "scanned": scanned, "keys": keys, "comparing": is_comparing, "copied": copied,
                "waiting": waiting, "lag_ms": lag.as_millis() as u64,
            });
            return self.print(fields, "");
        }
        let verb = if is_comparing { "compared" } else { "scanned" };
        let scan = scan.map_or(String::new(), |(done, all)| format!("{verb} {done} of {all} keys, "));
        self.line.set(&match self.job.mode {
            ImportMode::Check | ImportMode::Verify => scan.trim_end_matches(", ").to_owned(),
            _ => format!("{scan}copied {copied}, waiting {waiting}, lag {:.1} s", lag.as_secs_f64()),
        });
    }
}

impl Operator for Terminal<'_> {
    fn notify(&mut self, event: Event<'_>) {
        match event {
            Event::Progress(progress) => self.show(progress),
            Event::Warning(text) => self.warn(json!({"event": "warning", "text": text}), text),
            Event::NotCopied { database, key, problem } => {
                let key = quoted(key);
                let fields =
                    json!({"event": "not-copied", "database": database, "key": key, "reason": problem.to_string()});
                self.warn(fields, &format!("{key} in database {database} is not copied: {problem}"));
            }
            Event::Following => {
                self.print(json!({"event": "following"}), "All keys are scanned. Following the changes.")
            }
            Event::Verified(differences) => self.print(
                json!({"event": "verified", "differences": differences}),
                &format!("All keys are compared. Differences: {differences}."),
            ),
            Event::Ready { can_pause } => self.show_ready(can_pause),
            Event::Switch(pause) => self.show_switch(pause),
            Event::Switching(left) => self.line.set(&format!("writes are paused for {} s more", left.as_secs())),
        }
    }

    fn interruptions(&self) -> &Interruptions {
        &self.interruptions
    }

    fn has_lost_input(&mut self) -> bool {
        // Reading a terminal would stop a process in the background. Its loss brings a signal.
        let is_read = self.input.is_some() || !io::stdin().is_terminal();
        is_read && self.take_input() == OperatorInput::Closed
    }

    fn take_input(&mut self) -> OperatorInput {
        if self.job.is_unattended {
            return OperatorInput::None;
        }
        let input = self.input.get_or_insert_with(|| {
            let (lines, input) = mpsc::sync_channel(LINES_MAX);
            std::thread::spawn(move || {
                io::stdin().lock().split(b'\n').map_while(Result::ok).all(|_| lines.send(()).is_ok())
            });
            // Lines that were typed earlier arrive before this call returns.
            std::thread::sleep(Duration::from_millis(100));
            input
        });
        match input.try_recv() {
            Ok(()) => {
                input.try_iter().take(LINES_MAX).for_each(drop);
                OperatorInput::Line
            }
            Err(mpsc::TryRecvError::Empty) => OperatorInput::None,
            Err(mpsc::TryRecvError::Disconnected) => OperatorInput::Closed,
        }
    }
}

/// A key as `redis-cli` shows and reads it.
fn quoted(key: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 1024;
    let mut text = Vec::new();
    push_quoted(&mut text, &key[..key.len().min(SHOWN_BYTES_MAX)]);
    String::from_utf8_lossy(&text).into_owned() + if key.len() > SHOWN_BYTES_MAX { "..." } else { "" }
}

fn report_json(report: &Report, seconds: f64) -> Value {
    let list = |problems: &KeyProblems| -> Vec<Value> {
        let entries = problems.named.iter();
        entries
            .map(|((key, database), why)| json!({"database": database, "key": quoted(key), "reason": why.to_string()}))
            .collect()
    };
    json!({
        "event": "done",
        "copied": report.copied,
        "bytes": report.bytes,
        "deleted": report.deleted,
        "compared": report.compared,
        "libraries": report.libraries,
        "ambiguous": report.ambiguous,
        "evicted": report.evicted,
        "not_copied": report.not_copied.count(),
        "not_copied_keys": list(&report.not_copied),
        "differences": report.differences.count(),
        "different_keys": list(&report.differences),
        "pause_ms": report.pause.map(|pause| pause.as_millis() as u64),
        "seconds": round_to(seconds, 3),
    })
}

fn report_text(report: &Report, mode: ImportMode, seconds: f64, is_success: bool) -> String {
    let Report { copied, bytes, deleted, compared, libraries, ambiguous, evicted, .. } = report;
    let mut lines = Vec::new();
    for (title, problems) in [("not copied", &report.not_copied), ("differs", &report.differences)] {
        let shown = problems.named.iter().take(SHOWN_KEYS_MAX);
        lines.extend(
            shown.map(|((key, database), why)| format!("{title}: {} in database {database}: {why}", quoted(key))),
        );
        let more = problems.count().saturating_sub(SHOWN_KEYS_MAX as u64);
        lines.extend((more > 0).then(|| format!("{title}: {more} more keys, which --json lists")));
    }
    lines.push(match mode {
        ImportMode::Verify => {
            format!("Compared {compared} keys in {seconds:.1} s. Differences: {}.", report.differences.count())
        }
        _ => format!(
            "Copied {copied} values ({}) in {seconds:.1} s. Deleted keys: {deleted}. Function libraries: {libraries}.",
            memory::rounded(*bytes)
        ),
    });
    lines.extend(
        (*ambiguous > 0).then(|| format!("Keys that several servers have, and that were left out: {ambiguous}.")),
    );
    lines.extend((*evicted > 0).then(|| format!("Keys that the target has evicted: {evicted}.")));
    if mode == ImportMode::Cutover && is_success && report.pause.is_none() {
        lines.push("The target is equal to the source. Point the clients at the target.".to_owned());
    }
    lines.join("\n")
}

fn check_json(report: &CheckReport) -> Value {
    let largest = report.largest.iter();
    let largest = largest
        .map(|key| json!({"database": key.database, "key": quoted(&key.key), "type": key.kind, "bytes": key.bytes}));
    json!({
        "event": "checked",
        "keys": report.keys,
        "bytes": report.bytes,
        "tracking": report.is_tracked,
        "can_pause": report.can_pause,
        "largest": largest.collect::<Vec<_>>(),
        "notes": report.notes,
        "problems": report.problems,
    })
}

fn check_text(report: &CheckReport) -> String {
    let size = report.bytes.map_or(String::new(), |bytes| format!(", {}", memory::rounded(bytes)));
    let mut lines = vec![
        format!("keys     {}{size}", report.keys),
        format!(
            "changes  {}",
            if report.is_tracked { "reported by CLIENT TRACKING" } else { "found by repeated scans" }
        ),
        format!(
            "cutover  {}",
            if report.can_pause { "pauses writes by CLIENT PAUSE" } else { "needs the writers stopped" }
        ),
    ];
    for (at, key) in report.largest.iter().enumerate() {
        let (title, size) = (if at == 0 { "largest" } else { "" }, memory::rounded(key.bytes));
        lines.push(format!("{title:7}  {size}: the {} {} in database {}", key.kind, quoted(&key.key), key.database));
    }
    lines.extend(report.notes.iter().map(|note| format!("note     {note}")));
    lines.extend(report.problems.iter().map(|problem| format!("PROBLEM  {problem}")));
    lines.extend(report.problems.is_empty().then(|| "No problem was found.".to_owned()));
    lines.join("\n")
}
