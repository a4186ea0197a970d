//! The live view of `larder top`. One thread asks the node, and another shows the reports and reads keys.

use super::screen::{KeyPress, Screen};
use super::table::{Table, header};
use super::{NodeConnection, NodeError, ROWS, TopError, TopReport, TopView, report, trouble};
use larder_engine::top_report::NodeTotals;
use larder_process::signals::Signals;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// How often the view is refreshed.
const REFRESH: Duration = Duration::from_secs(1);

/// How often to look for new reports and signals while no key is pressed.
const POLL: Duration = Duration::from_millis(50);

/// Lines that are not part of the table: the header, two empty ones, and the help at the end.
const OTHER_LINES: usize = 5;

const HELP: &str = "p prefixes   k keys   b big keys   < > sort column   q quit";

/// What the view shows.
struct View {
    view: TopView,
    sorted: usize,
    last: Option<(TopReport, Instant)>,
    /// The totals of the report before the last one, and the time between them.
    before: Option<(NodeTotals, Duration)>,
    trouble: Option<String>,
}

/// A report, and the line that names trouble.
type Update = Result<(TopReport, Option<String>), NodeError>;

/// Shows the node until the user quits or a signal arrives.
///
/// # Errors
///
/// If the node stops answering, or the terminal cannot be used.
pub(super) fn run(node: NodeConnection, at: &str) -> Result<(), TopError> {
    // A signal would otherwise end the process without restoring the terminal.
    let is_stopped = Signals::listen().and_then(Signals::into_flag).map_err(TopError::Terminal)?;
    let (views, wanted) = channel();
    let (reports, received) = channel();
    thread::spawn(move || ask(node, &wanted, &reports));
    let mut screen = Screen::open().map_err(TopError::Terminal)?;
    let mut view =
        View { view: TopView::Prefixes, sorted: Table::FIRST_SORTED, last: None, before: None, trouble: None };
    let mut is_changed = true;
    while !is_stopped.load(Relaxed) {
        while let Ok(update) = received.try_recv() {
            let (report, trouble) = update?;
            view.receive(report);
            view.trouble = trouble;
            is_changed = true;
        }
        if is_changed {
            let (width, height) = screen.size().map_err(TopError::Terminal)?;
            let (lines, titles) = view.lines(at, width, height);
            screen.show(&lines, titles).map_err(TopError::Terminal)?;
        }
        let size = screen.size().map_err(TopError::Terminal)?;
        let key = screen.key(POLL).map_err(TopError::Terminal)?;
        if key == Some(KeyPress::Quit) {
            break;
        }
        let shown = view.view;
        is_changed = key.is_some_and(|key| view.press(key)) || screen.size().is_ok_and(|now| now != size);
        if view.view != shown {
            // The thread only ends after an error, which the next turn of the loop returns.
            let _ = views.send(view.view);
        }
    }
    Ok(())
}

/// Asks the node for reports until it fails or their receiver is gone.
fn ask(mut node: NodeConnection, views: &Receiver<TopView>, reports: &Sender<Update>) {
    let mut view = TopView::Prefixes;
    loop {
        let report = report(&mut node, view, ROWS).map(|report| (report, trouble(&mut node)));
        let has_failed = report.is_err();
        if reports.send(report).is_err() || has_failed {
            return;
        }
        match views.recv_timeout(REFRESH) {
            Ok(next) => view = views.try_iter().last().unwrap_or(next),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

impl View {
    fn receive(&mut self, report: TopReport) {
        let now = Instant::now();
        let before = self.last.take().map(|(last, then)| (last.totals, now - then));
        // Two reports within a moment, after a change of the view, say little about rates.
        self.before = before.filter(|(_, since)| *since > REFRESH / 2).or(self.before.take());
        self.last = Some((report, now));
    }

    /// Handles a key. Returns whether the view changes.
    fn press(&mut self, key: KeyPress) -> bool {
        let columns = self.last.as_ref().map_or(2, |(report, _)| Table::of(report).titles.len());
        let next = match key {
            KeyPress::Letter('p') => TopView::Prefixes,
            KeyPress::Letter('k') => TopView::Keys,
            KeyPress::Letter('b') => TopView::Big,
            KeyPress::Tab => {
                let at = TopView::ALL.iter().position(|view| *view == self.view).unwrap_or(0);
                TopView::ALL[(at + 1) % TopView::ALL.len()]
            }
            KeyPress::Left | KeyPress::Letter('<') => {
                self.sorted = if self.sorted > 1 { self.sorted - 1 } else { columns - 1 };
                return true;
            }
            KeyPress::Right | KeyPress::Letter('>') => {
                self.sorted = if self.sorted + 1 < columns { self.sorted + 1 } else { 1 };
                return true;
            }
            KeyPress::Letter(_) | KeyPress::Quit => return false,
        };
        (self.view, self.sorted) = (next, Table::FIRST_SORTED);
        true
    }

    /// The lines to show, and the number of the one with the titles.
    fn lines(&self, at: &str, width: usize, height: usize) -> (Vec<String>, usize) {
        let cut = |line: String| line.chars().take(width).collect::<String>();
        let Some((report, _)) = &self.last else { return (vec![cut(format!("asking {at} ..."))], usize::MAX) };
        let mut lines: Vec<String> =
            self.trouble.iter().cloned().chain(header(at, &report.totals, self.before)).collect();
        lines.push(String::new());
        let titles = lines.len();
        if report.view == self.view {
            let mut table = Table::of(report);
            table.sort(self.sorted);
            let rows = height.saturating_sub(OTHER_LINES + usize::from(self.trouble.is_some()));
            lines.extend(table.lines(Some(width), Some(self.sorted)).into_iter().take(rows));
        }
        lines.push(String::new());
        lines.push(HELP.to_owned());
        lines.truncate(height);
        (lines.into_iter().map(cut).collect(), titles)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_engine::top_report::{KeyRow, TopRows};

    fn report(view: TopView, hits: u64) -> TopReport {
        let totals = NodeTotals { nodes: 1, hits, ..NodeTotals::default() };
        let key = |key: &str, bytes, requests_per_second| KeyRow {
            key: key.as_bytes().into(),
            db: 0,
            kind: "hash".into(),
            bytes,
            requests_per_second,
        };
        let rows = vec![key("hot", 10, 9.0), key("large", 5000, 1.0)];
        TopReport { totals, view, rows: TopRows::Keys(rows), count: None }
    }

    #[test]
    fn keys_switch_views_and_sort_columns() {
        let mut view = View { view: TopView::Prefixes, sorted: 1, last: None, before: None, trouble: None };
        assert_eq!(view.lines("h:1", 80, 24).0, ["asking h:1 ..."]);
        assert!(view.press(KeyPress::Letter('k')) && view.view == TopView::Keys);
        view.receive(report(TopView::Keys, 1));
        let (lines, titles) = view.lines("h:1", 80, 24);
        assert!(lines[titles].contains("requests/s*") && lines[titles + 1].starts_with("hot"), "{lines:?}");
        assert!(view.press(KeyPress::Right));
        let (lines, titles) = view.lines("h:1", 80, 24);
        assert!(lines[titles].contains("memory*") && lines[titles + 1].starts_with("large"), "{lines:?}");
        assert!(view.press(KeyPress::Left) && view.press(KeyPress::Left) && view.sorted == 4);
        assert!(view.press(KeyPress::Tab) && view.view == TopView::Big && view.sorted == 1);
        // The last report is of another view.
        assert_eq!(view.lines("h:1", 80, 24).0.last().map(String::as_str), Some(HELP));
        assert!(!view.press(KeyPress::Letter('x')));
        for height in 0..10 {
            assert!(view.lines("h:1", 20, height).0.len() <= height.max(1));
        }
    }
}
