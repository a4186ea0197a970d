//! Sparse registers: runs of equal values. The documentation of `hll` describes the bytes.
//!
//! The same registers can be encoded in several ways. Runs are split, joined and converted to the dense encoding
//! exactly where Redis does so. The same commands therefore produce the same bytes.

use super::estimate::RegisterHistogram;
use super::{Error, HEADER, REGISTERS};
use std::fmt::Write as _;

/// All registers are 0.
pub(super) const ZEROS: [u8; 2] = [0x7f, 0xff];

const ZERO_MAX: usize = 64;
const VALUE_RUN_MAX: usize = 4;

/// The largest value of a run.
const VALUE_MAX: u8 = 32;

/// After a change, this many runs are tried for joining, starting with the one before it.
const JOINED_MAX: usize = 5;

/// Consecutive registers with the same value.
#[derive(Clone, Copy)]
struct RegisterRun {
    kind: RegisterRunKind,
    /// At least 1.
    registers: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum RegisterRunKind {
    /// Redis's ZERO opcode: up to 64 registers of 0, in one byte.
    Zero,
    /// Redis's XZERO opcode: up to 16 384 registers of 0, in two bytes.
    LongZero,
    /// Redis's VAL opcode: up to four registers of 1 to 32, in one byte.
    Value(u8),
}

impl RegisterRun {
    /// The run at the start of `bytes`. `None` if they end too early.
    fn read(bytes: &[u8]) -> Option<RegisterRun> {
        let first = *bytes.first()?;
        Some(match first >> 6 {
            0 => RegisterRun { kind: RegisterRunKind::Zero, registers: usize::from(first) + 1 },
            1 => {
                let high = usize::from(first & 63) << 8;
                RegisterRun { kind: RegisterRunKind::LongZero, registers: (high | usize::from(*bytes.get(1)?)) + 1 }
            }
            _ => RegisterRun {
                kind: RegisterRunKind::Value((first >> 2 & 31) + 1),
                registers: usize::from(first & 3) + 1,
            },
        })
    }

    fn zeros(registers: usize) -> RegisterRun {
        RegisterRun {
            kind: if registers > ZERO_MAX { RegisterRunKind::LongZero } else { RegisterRunKind::Zero },
            registers,
        }
    }

    fn value(count: u8, registers: usize) -> RegisterRun {
        RegisterRun { kind: RegisterRunKind::Value(count), registers }
    }

    fn bytes(self) -> usize {
        if self.kind == RegisterRunKind::LongZero { 2 } else { 1 }
    }

    fn count(self) -> u8 {
        if let RegisterRunKind::Value(count) = self.kind { count } else { 0 }
    }

    fn with(self, registers: usize) -> RegisterRun {
        match self.kind {
            RegisterRunKind::Value(count) => RegisterRun::value(count, registers),
            RegisterRunKind::Zero | RegisterRunKind::LongZero => RegisterRun::zeros(registers),
        }
    }

    fn write(self, out: &mut Vec<u8>) {
        let extra = self.registers - 1;
        match self.kind {
            RegisterRunKind::Zero => out.push(extra as u8),
            RegisterRunKind::LongZero => out.extend([0x40 | (extra >> 8) as u8, extra as u8]),
            RegisterRunKind::Value(count) => out.push(0x80 | (count - 1) << 2 | extra as u8),
        }
    }
}

fn runs(bytes: &[u8]) -> impl Iterator<Item = RegisterRun> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let run = RegisterRun::read(rest)?;
        rest = &rest[run.bytes()..];
        Some(run)
    })
}

/// The result of raising a register.
pub(super) enum RaiseResult {
    Yes,
    /// It was not lower.
    No,
    /// The value is too large for a run, or the counter would be too long. Nothing has changed.
    MustBeDense,
}

/// Raises a register of a sparse counter to at least `count`.
pub(super) fn raise(
    counter: &mut Vec<u8>,
    register: usize,
    count: u8,
    sparse_bytes_max: usize,
) -> Result<RaiseResult, Error> {
    if count > VALUE_MAX {
        return Ok(RaiseResult::MustBeDense);
    }
    let FoundRun { before, start, first, run } = find(counter, register)?;
    if run.count() >= count {
        return Ok(RaiseResult::No);
    }
    let new = RegisterRun::value(count, 1);
    // At most three runs, with at most five bytes.
    let mut bytes = Vec::with_capacity(5);
    if run.registers == 1 && run.kind != RegisterRunKind::LongZero {
        new.write(&mut bytes);
    } else {
        let (below, above) = (register - first, first + run.registers - 1 - register);
        if below > 0 {
            run.with(below).write(&mut bytes);
        }
        new.write(&mut bytes);
        if above > 0 {
            run.with(above).write(&mut bytes);
        }
    }
    let is_longer = bytes.len() > run.bytes();
    if is_longer && counter.len() + bytes.len() - run.bytes() > sparse_bytes_max {
        return Ok(RaiseResult::MustBeDense);
    }
    counter.splice(start..start + run.bytes(), bytes);
    join(counter, before);
    Ok(RaiseResult::Yes)
}

/// The value of a register of a sparse counter.
///
/// # Errors
///
/// [`Error::Corrupt`] if the runs end before the register.
pub(super) fn get(counter: &[u8], register: usize) -> Result<u8, Error> {
    Ok(find(counter, register)?.run.count())
}

struct FoundRun {
    /// The start of the previous run, or of this one if it is the first.
    before: usize,
    start: usize,
    /// The first register of the run.
    first: usize,
    run: RegisterRun,
}

fn find(counter: &[u8], register: usize) -> Result<FoundRun, Error> {
    let (mut before, mut start, mut first) = (HEADER, HEADER, 0);
    loop {
        let run = RegisterRun::read(&counter[start..]).ok_or(Error::Corrupt)?;
        if register < first + run.registers {
            return Ok(FoundRun { before, start, first, run });
        }
        before = start;
        start += run.bytes();
        first += run.registers;
    }
}

/// Joins adjacent runs of the same value near a change, if one run can represent both.
fn join(counter: &mut Vec<u8>, from: usize) {
    let mut at = from;
    for _ in 0..JOINED_MAX {
        let Some(run) = RegisterRun::read(&counter[at..]) else { return };
        let next = RegisterRun::read(&counter[at + run.bytes()..]);
        match (run.kind, next) {
            (RegisterRunKind::Value(count), Some(next))
                if next.kind == run.kind && run.registers + next.registers <= VALUE_RUN_MAX =>
            {
                let mut joined = Vec::with_capacity(1);
                RegisterRun::value(count, run.registers + next.registers).write(&mut joined);
                // The joined run stays current, since it may be joined with the next one.
                counter.splice(at..at + 2, joined);
            }
            _ => at += run.bytes(),
        }
    }
}

/// # Errors
///
/// [`Error::Corrupt`] if the runs do not cover exactly all registers.
pub(super) fn histogram(bytes: &[u8]) -> Result<RegisterHistogram, Error> {
    let mut histogram = RegisterHistogram::default();
    let (mut registers, mut read) = (0, 0);
    for run in runs(bytes) {
        read += run.bytes();
        registers += run.registers;
        if registers > REGISTERS {
            return Err(Error::Corrupt);
        }
        histogram.add(run.count(), run.registers);
    }
    if registers == REGISTERS && read == bytes.len() { Ok(histogram) } else { Err(Error::Corrupt) }
}

/// Raises each of the dense registers `union` to its value in this counter.
///
/// # Errors
///
/// [`Error::Corrupt`] as in [`histogram`].
pub(super) fn max_into(bytes: &[u8], union: &mut [u8]) -> Result<(), Error> {
    let (mut registers, mut read) = (0, 0);
    for run in runs(bytes) {
        read += run.bytes();
        let own = registers..registers + run.registers;
        registers = own.end;
        if registers > REGISTERS {
            return Err(Error::Corrupt);
        }
        if let RegisterRunKind::Value(count) = run.kind {
            own.for_each(|register| _ = super::dense::raise(union, register, count));
        }
    }
    if registers == REGISTERS && read == bytes.len() { Ok(()) } else { Err(Error::Corrupt) }
}

pub(super) fn decode(bytes: &[u8]) -> String {
    let mut text = String::new();
    for run in runs(bytes) {
        let separator = if text.is_empty() { "" } else { " " };
        let registers = run.registers;
        match run.kind {
            RegisterRunKind::Zero => write!(text, "{separator}z:{registers}"),
            RegisterRunKind::LongZero => write!(text, "{separator}Z:{registers}"),
            RegisterRunKind::Value(count) => write!(text, "{separator}v:{count},{registers}"),
        }
        .expect("writing to a `String` cannot fail");
    }
    text
}
