//! Lets a primary keep the captured keys of its snapshot: it saves their place in the log, and its feed goes on there.
//!
//! The mark may be older than the keys, since a change that is applied twice does no harm. If no reader has the place any
//! more, the receiver finds a gap as usual.

use crate::HasOrigins;
use crate::changes;
use crate::feed::encoding::{decode_batches, encode_batches};
use larder_engine::Engine;
use larder_origin::{FeedBatch, FeedMark, LogSpan, Origin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Release;
use std::time::{Duration, Instant};

/// A record continues with the origin, the digest of the file, the Unix time in milliseconds, and the mark as a batch.
const RECORD_START: &str = "larder-capture:";
/// How long a start waits for the thread of the origins.
const RESUME_WAIT_MAX: Duration = Duration::from_secs(2);

/// The keys reflect all changes up to the mark, as long as the ledger has this revision.
pub struct SavedMark {
    mark: FeedMark,
    revision: u64,
    digest: u64,
    unix_ms: u64,
}

/// Notes how far the keys are. Called on the thread of the origins, when all that it has received is applied.
pub fn note_marks(engine: &Engine) {
    for origin in engine.origins().all() {
        let Some(mark) = origin.capture().and_then(|capture| capture.mark()) else { continue };
        let (digest, unix_ms) = (engine.origins().digest_of(&origin), engine.clock.now_ms());
        engine.accounts().with(&origin.name, |account| {
            if account.first_unfinished().is_none() && account.ledger.next_work(1).is_none() {
                account.mark = Some(SavedMark { mark, revision: account.ledger.revision(), digest, unix_ms });
            }
        });
    }
}

/// Writes the records for a snapshot.
pub fn export(engine: &Engine, emit: &mut dyn FnMut(&[u8])) {
    for origin in engine.accounts().origins().iter().filter(|_| !engine.store.is_replica()) {
        let record = engine.accounts().with(origin, |account| {
            let saved = account.mark.as_ref().filter(|saved| saved.revision == account.ledger.revision())?;
            let span = Some(LogSpan { since: None, until: saved.mark.place });
            let batch = FeedBatch { span, report: Some(saved.mark.report.as_ref().clone()), ..FeedBatch::default() };
            let head = format!("{RECORD_START}{origin} {} {} ", saved.digest, saved.unix_ms);
            Some([head.into_bytes(), encode_batches(&[Arc::new(batch)])].concat())
        });
        record.iter().for_each(|record| emit(record));
    }
}

/// Keeps a record from a file for [`start`], if it is one of these.
pub fn import(engine: &Engine, record: &[u8]) {
    if let Some((records, text)) =
        engine.read_through().saved_marks.lock().as_mut().zip(record.strip_prefix(RECORD_START.as_bytes()))
    {
        records.push(text.to_vec());
    }
}

/// Decides about the keys that the node has loaded, and lets its feeds begin.
pub fn start(engine: &Engine, has_files: bool) {
    let records = engine.read_through().saved_marks.lock().take().unwrap_or_default();
    // The commands of an append-only file may have brought keys that reflect less. A cluster node has no role yet, and
    // forgets the marks if it becomes a replica.
    let may_resume = engine.replication.upstream().is_none() && !engine.settings.appendonly();
    let mut origins = engine.origins().all();
    origins.retain(|origin| !(may_resume && records.iter().any(|record| resume(engine, origin, record).is_some())));
    origins.iter().filter(|_| has_files).for_each(|origin| changes::distrust_loaded_keys(engine, &origin.name));
    engine.read_through().has_started.store(true, Release);
}

/// Returns once the origin's receiver has the mark. `None` if the record is not for this origin as it is now.
fn resume(engine: &Engine, origin: &Origin, record: &[u8]) -> Option<()> {
    let mut words = record.splitn(4, |byte| *byte == b' ');
    words.next().filter(|name| *name == origin.name.as_bytes())?;
    let mut number = || str::from_utf8(words.next()?).ok()?.parse::<u64>().ok();
    number().filter(|digest| *digest == engine.origins().digest_of(origin))?;
    let age = Duration::from_millis(engine.clock.now_ms().checked_sub(number()?)?);
    let batch = decode_batches(words.next()?).ok()?.pop()?;
    let mark = FeedMark { place: batch.span?.until, report: Arc::new(batch.report.clone()?) };
    origin.capture()?.resume(mark, age).then_some(())?;
    let began = Instant::now();
    while !engine.accounts().with(&origin.name, |account| account.is_resumed) {
        (began.elapsed() < RESUME_WAIT_MAX).then(|| std::thread::sleep(Duration::from_millis(1)))?;
    }
    tracing::info!(origin = origin.name, "the saved keys stay if the log can be resumed where they were saved");
    Some(())
}
