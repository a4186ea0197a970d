//! The encoding of a feed's batches between nodes: a version, and a list of batches in the cluster's binary encoding.
//! Snapshots store the position in a log as such a batch, without changes.

use larder_base::key_shape::Hole;
use larder_cluster::codec::{ByteReader, ByteWriter, DecodeError};
use larder_origin::{
    CaptureReport, Change, DependentReport, Equality, Exemption, FeedBatch, LogPlace, LogSpan, ReadSetQuery,
};
use std::collections::BTreeMap;
use std::sync::Arc;

const VERSION: u8 = 3;

/// The version that snapshots may have. Its batches have one more flag.
const VERSION_WITH_SCHEMA_FLAG: u8 = 2;

/// The holes of a mapping travel as a further dependent. This follows its id.
const HOLES_SUFFIX: &str = "/holes";

/// A message takes no further batch beyond this size.
const MESSAGE_BYTES_USUAL: usize = 256 << 10;

/// The limits of the decoder, far above what a reader sends.
const ITEMS_MAX: usize = 1 << 20;
const TEXT_BYTES_MAX: usize = 16 << 20;

/// A place as the arguments of a request. All are 0 if there is none.
pub fn numbers_of_place(place: Option<LogPlace>) -> [i64; 3] {
    place.map_or([0; 3], |LogPlace { log, position }| [log as i64, (position >> 64) as i64, position as i64])
}

/// The inverse of [`numbers_of_place`].
pub fn place_of_numbers(numbers: &[i64]) -> Option<LogPlace> {
    let &[log, high, low] = numbers else { return None };
    (log != 0).then_some(LogPlace { log: log as u64, position: u128::from(high as u64) << 64 | u128::from(low as u64) })
}

/// Encodes the first batches, and at least one if there is any. The receiver asks for the others next.
pub fn encode_batches(batches: &[Arc<FeedBatch>]) -> Vec<u8> {
    let mut body = ByteWriter::default();
    let mut count = 0;
    for batch in batches {
        write_batch(&mut body, batch);
        write_progress(&mut body, batch);
        count += 1;
        if body.0.len() >= MESSAGE_BYTES_USUAL {
            break;
        }
    }
    let mut message = ByteWriter::default();
    message.byte(VERSION).number(count);
    message.0.append(&mut body.0);
    message.0
}

/// The inverse of [`encode_batches`].
///
/// # Errors
///
/// If the message is cut, damaged, or of a later version.
pub fn decode_batches(message: &[u8]) -> Result<Vec<Arc<FeedBatch>>, DecodeError> {
    let mut input = ByteReader::new(message);
    let version = input.byte()?;
    if ![VERSION, VERSION_WITH_SCHEMA_FLAG].contains(&version) {
        return Err(DecodeError::Version { found: version, known: VERSION });
    }
    let read = |input: &mut ByteReader<'_>| read_batch(input).and_then(|batch| read_progress(input, batch, version));
    let batches = input.list(MESSAGE_BYTES_USUAL, |input| read(input).map(Arc::new))?;
    input.end()?;
    Ok(batches)
}

fn write_batch(out: &mut ByteWriter, batch: &FeedBatch) {
    let FeedBatch { session, number, definition, changes, synced, lag_ms, problem, report, .. } = batch;
    out.number(*session).number(*number).number(*definition).number(*synced).number(*lag_ms);
    out.list(changes.iter(), |out, (db, change)| {
        let (change, exemption) = change.split();
        out.number(*db as u64).byte(kind_of(change)).text(change.name());
        out.text(&exemption.map(|it| it.to_text()).unwrap_or_default());
    });
    write_problem(out, problem.as_deref());
    out.flag(report.is_some());
    if let Some(report) = report {
        write_report(out, report);
    }
}

fn read_batch(input: &mut ByteReader<'_>) -> Result<FeedBatch, DecodeError> {
    Ok(FeedBatch {
        session: input.number()?,
        number: input.number()?,
        definition: input.number()?,
        synced: input.number()?,
        lag_ms: input.number()?,
        changes: input.list(ITEMS_MAX, read_change)?,
        problem: read_problem(input)?,
        report: if input.flag()? { Some(read_report(input)?) } else { None },
        ..FeedBatch::default()
    })
}

/// Writes how far the batch reaches in the log, and what depends on which version of the schema.
fn write_progress(out: &mut ByteWriter, batch: &FeedBatch) {
    let position =
        |out: &mut ByteWriter, position: u128| _ = out.number((position >> 64) as u64).number(position as u64);
    out.flag(batch.has_lost_changes);
    out.list(batch.span.iter(), |out, LogSpan { since, until }| {
        out.list(since.iter().copied(), position).number(until.log);
        position(out, until.position);
    });
    let Some(report) = &batch.report else { return };
    for dependent in report.dependents.values() {
        out.number(dependent.version).list(dependent.advice.iter(), |out, sentence| _ = out.text(sentence));
        out.list(dependent.read_set.iter(), |out, ReadSetQuery { sql, equalities, grouping }| {
            let equality = |out: &mut ByteWriter, equality: &Equality| _ = out.byte(*equality as u8);
            out.text(sql).list(equalities.iter(), equality).list(grouping.iter(), equality);
        });
    }
    out.list(report.wide.iter(), |out, (id, (count, cause))| _ = out.text(id).number(*count).text(cause));
}

fn read_progress(input: &mut ByteReader<'_>, mut batch: FeedBatch, version: u8) -> Result<FeedBatch, DecodeError> {
    let position = |input: &mut ByteReader<'_>| Ok(u128::from(input.number()?) << 64 | u128::from(input.number()?));
    batch.has_lost_changes = input.flag()?;
    if version == VERSION_WITH_SCHEMA_FLAG {
        input.flag()?;
    }
    let span = |input: &mut ByteReader<'_>| {
        let since = input.list(1, position)?.pop();
        Ok(LogSpan { since, until: LogPlace { log: input.number()?, position: position(input)? } })
    };
    batch.span = input.list(1, span)?.pop();
    let Some(report) = &mut batch.report else { return Ok(batch) };
    for dependent in report.dependents.values_mut() {
        dependent.version = input.number()?;
        dependent.advice = input.list(ITEMS_MAX, read_text)?;
        dependent.read_set = input.list(1, read_query)?.pop();
    }
    let wide = input.list(ITEMS_MAX, |input| Ok((read_text(input)?, (input.number()?, read_text(input)?))))?;
    report.wide = wide.into_iter().collect();
    Ok(batch)
}

fn read_query(input: &mut ByteReader<'_>) -> Result<ReadSetQuery, DecodeError> {
    use Equality::{Bytes, Folded, FoldedAscii, Integer, Uuid};
    let equality = |input: &mut ByteReader<'_>| {
        let byte = input.byte()?;
        let found = [Integer, Uuid, Bytes, Folded, FoldedAscii].into_iter().find(|it| *it as u8 == byte);
        found.ok_or(DecodeError::Invalid("values are compared in an unknown way"))
    };
    Ok(ReadSetQuery {
        sql: read_text(input)?,
        equalities: input.list(ITEMS_MAX, equality)?,
        grouping: input.list(1, equality)?.pop(),
    })
}

fn kind_of(change: &Change) -> u8 {
    match change {
        Change::Invalidate(_) => 0,
        Change::Refresh(_) => 1,
        Change::InvalidateTag(_) => 2,
        Change::RefreshTag(_) => 3,
        Change::ReloadTag(_) => 4,
        Change::InvalidatePrefix(_) => 5,
        Change::InvalidateTagPrefix(_) => 6,
        Change::Admit(_) => 7,
        Change::AdmitPrefix(_) => 8,
        Change::Unless(inner, _) => kind_of(inner),
    }
}

/// The changes in the order of [`kind_of`].
const KINDS: [fn(String) -> Change; 9] = [
    Change::Invalidate,
    Change::Refresh,
    Change::InvalidateTag,
    Change::RefreshTag,
    Change::ReloadTag,
    Change::InvalidatePrefix,
    Change::InvalidateTagPrefix,
    Change::Admit,
    Change::AdmitPrefix,
];

fn read_change(input: &mut ByteReader<'_>) -> Result<(usize, Change), DecodeError> {
    let db: u16 = input.small()?;
    let kind = KINDS.get(usize::from(input.byte()?)).copied();
    let make = kind.ok_or(DecodeError::Invalid("a change is of an unknown kind"))?;
    let mut change = make(read_text(input)?);
    if let Some(exemption) = Exemption::of_text(&read_text(input)?) {
        change = Change::Unless(Box::new(change), Arc::new(exemption));
    }
    Ok((usize::from(db), change))
}

fn read_text(input: &mut ByteReader<'_>) -> Result<String, DecodeError> {
    input.text(TEXT_BYTES_MAX)
}

fn write_problem(out: &mut ByteWriter, problem: Option<&str>) {
    out.flag(problem.is_some());
    if let Some(problem) = problem {
        out.text(problem);
    }
}

fn read_problem(input: &mut ByteReader<'_>) -> Result<Option<String>, DecodeError> {
    if input.flag()? { read_text(input).map(Some) } else { Ok(None) }
}

fn write_report(out: &mut ByteWriter, report: &CaptureReport) {
    let CaptureReport { dependents, tables, errors, .. } = report;
    let mut entries = dependents.clone();
    for (id, dependent) in dependents.iter().filter(|(_, it)| !it.holes.is_empty()) {
        let letters: String = dependent.holes.iter().map(|hole| hole.letter()).collect();
        let entry = DependentReport { explanation: vec![letters], ..DependentReport::default() };
        entries.insert(format!("{id}{HOLES_SUFFIX}"), entry);
    }
    out.list(entries.iter(), |out, (id, DependentReport { explanation, problem, .. })| {
        out.text(id).list(explanation.iter(), |out, sentence| {
            out.text(sentence);
        });
        write_problem(out, problem.as_deref());
    });
    out.list(tables.iter(), |out, (table, (rows, invalidations))| {
        out.text(table).number(*rows).number(*invalidations);
    });
    out.list(errors.iter(), |out, (kind, count)| {
        out.text(kind).number(*count);
    });
}

fn read_report(input: &mut ByteReader<'_>) -> Result<CaptureReport, DecodeError> {
    let entries = input.list(ITEMS_MAX, |input| {
        let id = read_text(input)?;
        let explanation = input.list(ITEMS_MAX, read_text)?;
        Ok((id, DependentReport { explanation, problem: read_problem(input)?, ..DependentReport::default() }))
    })?;
    let mut dependents: BTreeMap<String, DependentReport> = BTreeMap::new();
    for (id, entry) in entries {
        match id.strip_suffix(HOLES_SUFFIX).and_then(|owner| dependents.get_mut(owner)) {
            Some(owner) => owner.holes = entry.explanation.concat().bytes().filter_map(Hole::of_letter).collect(),
            None => _ = dependents.insert(id, entry),
        }
    }
    let tables = input.list(ITEMS_MAX, |input| Ok((read_text(input)?, (input.number()?, input.number()?))))?;
    let errors = input.list(ITEMS_MAX, |input| Ok((read_text(input)?, input.number()?)))?;
    Ok(CaptureReport {
        dependents,
        tables: tables.into_iter().collect(),
        errors: errors.into_iter().collect(),
        wide: BTreeMap::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches() -> Vec<Arc<FeedBatch>> {
        let dependent = DependentReport {
            version: 9,
            read_set: Some(ReadSetQuery {
                sql: "SELECT".to_owned(),
                equalities: vec![Equality::Folded],
                grouping: Some(Equality::Uuid),
            }),
            advice: vec!["Join it.".to_owned()],
            explanation: vec!["It reads one row.".to_owned()],
            holes: vec![Hole::Integer, Hole::Text],
            problem: Some("dropped".to_owned()),
        };
        let report = CaptureReport {
            dependents: [("p:".to_owned(), dependent)].into(),
            tables: [("products".to_owned(), (300, 2))].into(),
            errors: [("connect".to_owned(), 1)].into(),
            wide: [("p:".to_owned(), (4, "truncated".to_owned()))].into(),
        };
        let full = FeedBatch {
            session: u64::MAX,
            number: 7,
            definition: 1 << 63,
            changes: KINDS.iter().enumerate().map(|(db, make)| (db, make(format!("é:{db}")))).collect(),
            span: Some(LogSpan { since: Some(5), until: LogPlace { log: u64::MAX, position: 3 << 64 | 6 } }),
            has_lost_changes: true,
            synced: 3,
            lag_ms: 200,
            problem: Some("no rights".to_owned()),
            report: Some(report),
        };
        vec![Arc::new(full), Arc::default()]
    }

    #[test]
    fn batches_arrive_as_they_were_sent() {
        assert_eq!(decode_batches(&encode_batches(&batches())), Ok(batches()));
        assert_eq!(decode_batches(&encode_batches(&[])), Ok(Vec::new()));
    }

    #[test]
    fn an_exemption_arrives_with_its_change() {
        let change = Change::Invalidate("list:1".to_owned());
        let cross = |changes| {
            decode_batches(&encode_batches(&[Arc::new(FeedBatch { changes, ..FeedBatch::default() })])).unwrap()
        };
        for text in ["page\t2\t-5\t7\tj0=1\t~", "unlisted\t3\tfffffff0"] {
            let exemption = Arc::new(Exemption::of_text(text).unwrap());
            let changes = vec![(1, Change::Unless(Box::new(change.clone()), exemption)), (1, change.clone())];
            assert_eq!(cross(changes.clone())[0].changes, changes);
        }
    }

    #[test]
    fn a_message_ends_after_the_batch_that_fills_it() {
        let changes = vec![(0, Change::Invalidate("k".repeat(MESSAGE_BYTES_USUAL / 2)))];
        let batch = Arc::new(FeedBatch { changes, ..FeedBatch::default() });
        let all = vec![batch; 5];
        assert_eq!(decode_batches(&encode_batches(&all)).map(|sent| sent.len()), Ok(2));
    }

    #[test]
    fn the_version_of_stored_positions_is_read() {
        let span = Some(LogSpan { since: None, until: LogPlace { log: 7, position: 9 } });
        let batch = FeedBatch { span, ..FeedBatch::default() };
        let stored = [2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 7, 0, 9];
        assert_eq!(decode_batches(&stored), Ok(vec![Arc::new(batch)]));
    }

    #[test]
    fn cut_and_damaged_messages_are_never_taken_for_the_original() {
        let message = encode_batches(&batches());
        for at in 0..message.len() {
            assert!(decode_batches(&message[..at]).is_err(), "cut at {at}");
            for bit in 0..8 {
                let mut damaged = message.clone();
                damaged[at] ^= 1 << bit;
                assert_ne!(decode_batches(&damaged), Ok(batches()), "bit {bit} of byte {at}");
            }
        }
        assert_eq!(decode_batches(&[&message[..], &[0]].concat()), Err(DecodeError::TrailingBytes(1)));
        assert_eq!(decode_batches(&[4, 0]), Err(DecodeError::Version { found: 4, known: 3 }));
        // It announces four billion changes.
        let huge = [VERSION, 1, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f];
        assert_eq!(decode_batches(&huge), Err(DecodeError::Invalid("a list is too long")));
    }
}
