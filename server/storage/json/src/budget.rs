//! The work and the memory that one command may use.
//!
//! Each document that a command reads brings **credit** in proportion to its size, enough for some passes over it. All
//! paths of the command share that credit, and what is left lapses with the next document. Whatever exceeds the credit
//! comes out of a fixed **reserve**, and the command fails when that is empty. So linear work succeeds at any size,
//! while a small request for much more fails soon. The commands of a script or transaction share one reserve of work.
//!
//! A unit of work is one or two nanoseconds of an optimized build.

use crate::DOCUMENT_BYTES_MAX;
use crate::error::Error;
use crate::path::Patterns;
use crate::value::Value;
use larder_base::hash;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The work to take a step to a value, or to write one.
pub(crate) const VISIT: usize = 40;
/// The work to compare two keys or scalars.
pub(crate) const COMPARISON: usize = 16;
/// The work to pass over an element.
pub(crate) const SKIP: usize = 6;

const RESERVE_WORK: usize = 200_000_000;
const RESERVE_BYTES: usize = 32 << 20;

/// What each command adds to the reserve for itself, so that a script may make any number of small calls.
const COMMAND_WORK: usize = 100_000;
/// The same for building regular expressions.
const PATTERN_WORK: usize = 10_000_000;

/// How often a command gets the credit of a key that it repeats.
const OPENINGS_MAX: usize = 8;

/// The work between two checks whether the command was killed.
const POLL_WORK: usize = 50_000;

/// What is left of work, or of bytes.
struct Account {
    credit: Cell<usize>,
    reserve: Cell<usize>,
}

impl Account {
    fn new(reserve: usize) -> Account {
        Account { credit: Cell::new(0), reserve: Cell::new(reserve) }
    }

    fn add_credit(&self, count: usize, each: usize) {
        self.credit.set(self.credit.get().saturating_add(count.saturating_mul(each)));
    }

    /// Returns whether there was enough.
    #[inline]
    fn pay(&self, amount: usize) -> bool {
        let lacking = withdraw(&self.credit, amount);
        lacking == 0 || withdraw(&self.reserve, lacking) == 0
    }
}

/// Takes as much of an amount as there is, and returns the rest.
#[inline]
fn withdraw(balance: &Cell<usize>, amount: usize) -> usize {
    amount.saturating_sub(balance.replace(balance.get().saturating_sub(amount)))
}

/// For what the current document has been credited. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Credited {
    Nothing,
    Bytes,
    /// Counting them takes a pass, so it waits until the credit for the bytes is used up.
    Values,
    /// A search of its strings without a DFA.
    SlowSearch,
}

/// The limits of one command. Every [`Path`](crate::Path) belongs to a budget, which pays for all that is done with it.
pub struct Budget<'a> {
    is_limited: Cell<bool>,
    is_of_valkey: bool,
    is_inexact: Cell<bool>,
    is_killed: &'a dyn Fn() -> bool,
    work_until_poll: Cell<usize>,
    work: Account,
    bytes: Account,
    pattern_work: Cell<usize>,
    credited: Cell<Credited>,
    /// How often each key was opened, by its hash.
    openings: RefCell<BTreeMap<u64, usize>>,
    growth_max: Cell<usize>,
    memory_max: usize,
    pub(crate) patterns: RefCell<Patterns>,
}

impl Default for Budget<'_> {
    fn default() -> Self {
        Budget::new(0, usize::MAX, &|| false)
    }
}

impl<'a> Budget<'a> {
    /// `work_spent` is the highest [`Budget::work_spent`] of the earlier commands of the request. `memory_max` is what
    /// the node can store, in bytes.
    pub fn new(work_spent: usize, memory_max: usize, is_killed: &'a dyn Fn() -> bool) -> Budget<'a> {
        let work_left = RESERVE_WORK.saturating_sub(work_spent);
        Budget {
            is_limited: Cell::new(true),
            is_of_valkey: false,
            is_inexact: Cell::new(false),
            is_killed,
            work_until_poll: Cell::new(POLL_WORK),
            work: Account::new(work_left + COMMAND_WORK),
            bytes: Account::new(RESERVE_BYTES),
            pattern_work: Cell::new(PATTERN_WORK.min(work_left)),
            credited: Cell::new(Credited::Nothing),
            openings: RefCell::default(),
            growth_max: Cell::new(usize::MAX),
            memory_max,
            patterns: RefCell::default(),
        }
    }

    /// Says whether the command is in the dialect of valkey-json.
    pub fn of_valkey(self, is_of_valkey: bool) -> Budget<'a> {
        Budget { is_of_valkey, ..self }
    }

    /// See [`Budget::of_valkey`].
    pub fn is_of_valkey(&self) -> bool {
        self.is_of_valkey
    }

    pub(crate) fn mark_inexact(&self) {
        self.is_inexact.set(true);
    }

    /// Whether Valkey may have another result than the edits so far.
    pub fn is_inexact(&self) -> bool {
        self.is_inexact.get()
    }

    /// How much of the reserve of work is gone.
    pub fn work_spent(&self) -> usize {
        RESERVE_WORK.saturating_sub(self.work.reserve.get())
    }

    /// Removes all limits, for a write that has been accepted and must take effect.
    pub fn lift(&self) {
        self.is_limited.set(false);
    }

    /// Makes the next document bring its own credit.
    pub fn next_document(&self) {
        self.credited.set(Credited::Nothing);
    }

    /// Like [`Budget::next_document`], unless the command keeps repeating this key.
    pub fn open(&self, key: &[u8]) {
        let mut openings = self.openings.borrow_mut();
        let count = openings.entry(hash::of(key)).or_default();
        *count += 1;
        if *count <= OPENINGS_MAX {
            self.next_document();
        }
    }

    /// Pays for parsing the text of the document that was opened last. That is free unless its key keeps repeating.
    pub fn spend_on_parsing(&self, text: &[u8]) -> Result<(), Error> {
        let work = text.len().saturating_mul(COMPARISON);
        if self.credited.get() == Credited::Nothing { self.poll(work) } else { self.spend(work) }
    }

    /// Sets the bytes by which an edit may grow a document. Beyond them it fails with [`Error::NeedsRoom`].
    pub fn allow_growth(&self, bytes: usize) {
        self.growth_max.set(bytes);
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.is_limited.get()
    }

    /// Checks that a document of `bytes` bytes could grow so much, given room.
    pub(crate) fn check_size(&self, bytes: usize, growth: usize) -> Result<(), Error> {
        self.require(growth <= self.memory_max, Error::OutOfMemory)?;
        self.require(growth <= DOCUMENT_BYTES_MAX.saturating_sub(bytes), Error::TooLarge)
    }

    /// Checks that it may grow now.
    pub(crate) fn check_growth(&self, bytes: usize, growth: usize) -> Result<(), Error> {
        self.check_size(bytes, growth)?;
        self.require(growth <= self.growth_max.get(), Error::NeedsRoom(growth))
    }

    /// Checks the size of a list of matches.
    pub(crate) fn check_list(&self, bytes: usize) -> Result<(), Error> {
        self.require(bytes <= self.memory_max.max(RESERVE_BYTES), Error::TooMuchMemory)
    }

    #[inline]
    fn require(&self, holds: bool, error: Error) -> Result<(), Error> {
        if holds || !self.is_limited() { Ok(()) } else { Err(error) }
    }

    /// Notes work that costs nothing, but during which the command can be killed.
    #[inline]
    pub(crate) fn poll(&self, work: usize) -> Result<(), Error> {
        if withdraw(&self.work_until_poll, work) > 0 {
            self.require(!(self.is_killed)(), Error::Killed)?;
            self.work_until_poll.set(POLL_WORK);
        }
        Ok(())
    }

    #[inline]
    fn spend(&self, work: usize) -> Result<(), Error> {
        self.require(self.work.pay(work), Error::TooMuchWork)?;
        self.poll(work)
    }

    pub(crate) fn allocate(&self, bytes: usize) -> Result<(), Error> {
        self.require(self.bytes.pay(bytes), Error::TooMuchMemory)
    }
}

/// Charges a budget for what is done with one document, and gives it that document's credit.
#[derive(Clone, Copy)]
pub struct Meter<'a> {
    pub(crate) budget: &'a Budget<'a>,
    root: Value<'a>,
    /// Other work gets no credit for the document's values, so that it fails soon at any size.
    is_linear: bool,
}

impl<'a> Meter<'a> {
    pub(crate) fn new(budget: &'a Budget<'a>, root: Value<'a>, is_linear: bool) -> Meter<'a> {
        if budget.credited.get() == Credited::Nothing {
            budget.credited.set(Credited::Bytes);
            let bytes = root.encoded_bytes() + 256;
            budget.work.credit.set(bytes.saturating_mul(16));
            // An escape has up to six bytes.
            budget.bytes.credit.set(bytes.saturating_mul(8));
        }
        Meter { budget, root, is_linear }
    }

    #[inline]
    fn credit_if_lacking(&self, account: &Account, amount: usize) {
        if amount > account.credit.get() && self.is_linear && self.budget.credited.get() == Credited::Bytes {
            self.credit_values();
        }
    }

    #[cold]
    fn credit_values(&self) {
        let Budget { work, bytes, credited, .. } = self.budget;
        credited.set(Credited::Values);
        let values = self.root.value_count();
        work.add_credit(values, 16 * VISIT);
        bytes.add_credit(values, 128);
    }

    pub(crate) fn credit_slow_search(&self) {
        self.credit_if_lacking(&self.budget.work, usize::MAX);
        if self.is_linear && self.budget.credited.replace(Credited::SlowSearch) != Credited::SlowSearch {
            self.budget.work.add_credit(self.root.encoded_bytes(), 12 * COMPARISON);
        }
    }

    #[inline]
    pub(crate) fn spend(&self, work: usize) -> Result<(), Error> {
        self.credit_if_lacking(&self.budget.work, work);
        self.budget.spend(work)
    }

    /// Checks that work on a regular expression, which cannot be interrupted, could be paid for.
    pub(crate) fn check_pattern_work(&self, work: usize) -> Result<(), Error> {
        let budget = self.budget;
        budget.require(work <= budget.pattern_work.get() + budget.work.reserve.get(), Error::TooMuchWork)
    }

    /// Pays for building a regular expression.
    pub(crate) fn spend_on_pattern(&self, work: usize) -> Result<(), Error> {
        self.spend(withdraw(&self.budget.pattern_work, work))
    }

    /// Pays for memory, and for the work to fill it.
    pub(crate) fn allocate(&self, bytes: usize) -> Result<(), Error> {
        self.credit_if_lacking(&self.budget.bytes, bytes);
        self.budget.allocate(bytes)?;
        self.spend(bytes.saturating_mul(2))
    }

    /// Pays for the bytes of a reply that the caller has encoded from a match.
    pub fn spend_on_reply(&self, bytes: usize) -> Result<(), Error> {
        self.allocate(bytes)?;
        self.spend(bytes.saturating_mul(4))
    }
}
