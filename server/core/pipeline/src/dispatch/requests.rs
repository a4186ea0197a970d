//! The requests of a batch: their words and the locations of their keys.
//!
//! All requests are stored one after another, and each connection has a [`RequestRange`] of them. Most pipelines repeat
//! one command, so similar consecutive requests share a [`RequestRun`].

use larder_engine::Engine;
use larder_engine::command_info::CommandInfo;
use larder_request::error_reply::ErrorReply;
use larder_request::words::{RequestWords, Span};
use larder_store::hash::KeyPlace;
use std::ops::Range;

/// The line end after each word.
const LINE_END: usize = 2;

#[derive(Default)]
pub struct BatchRequests {
    runs: Vec<RequestRun>,
    spans: Vec<Span>,
    places: Vec<KeyPlace>,
    /// The start of the open range, to which requests are added.
    last: BatchPosition,
    /// The number of requests in the open range.
    len: usize,
}

/// Positions in the lists of runs, words and key locations.
#[derive(Clone, Copy, Debug, Default)]
struct BatchPosition {
    runs: u32,
    words: u32,
    places: u32,
}

/// The requests of one connection. They run together.
#[derive(Clone, Copy, Debug)]
pub struct RequestRange {
    from: BatchPosition,
    to: BatchPosition,
}

/// Consecutive requests for one command with equally many words and keys, or a single request that cannot run.
pub struct RequestRun {
    /// The command, if it exists.
    pub info: Option<&'static CommandInfo>,
    /// The error for a request that cannot run in any state of the node.
    pub error: Option<Box<ErrorReply>>,
    pub len: usize,
    words: EqualSlices,
    places: EqualSlices,
}

/// Adjacent slices of equal length, one for each request.
#[derive(Clone, Copy)]
struct EqualSlices {
    first: u32,
    each: u32,
}

impl EqualSlices {
    #[inline(always)]
    fn of(self, number: usize) -> Range<usize> {
        let start = self.first as usize + number * self.each as usize;
        start..start + self.each as usize
    }
}

impl RequestRun {
    /// The indexes of a request's key locations.
    #[inline(always)]
    pub fn places_of(&self, number: usize) -> Range<usize> {
        self.places.of(number)
    }
}

impl BatchRequests {
    /// Removes all requests.
    pub fn clear(&mut self) {
        self.last = BatchPosition::default();
        self.begin();
    }

    /// Removes the requests of the open range.
    pub fn begin(&mut self) {
        self.runs.truncate(self.last.runs as usize);
        self.spans.truncate(self.last.words as usize);
        self.places.truncate(self.last.places as usize);
        self.len = 0;
    }

    /// Closes the open range and starts another. The closed one stays until [`BatchRequests::clear`].
    pub fn keep(&mut self) -> RequestRange {
        let range = self.last();
        (self.last, self.len) = (range.to, 0);
        range
    }

    /// The open range.
    pub fn last(&self) -> RequestRange {
        let (runs, words, places) = (self.runs.len() as u32, self.spans.len() as u32, self.places.len() as u32);
        RequestRange { from: self.last, to: BatchPosition { runs, words, places } }
    }

    /// The number of requests in the open range.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn of(&self, range: RequestRange) -> &[RequestRun] {
        &self.runs[range.from.runs as usize..range.to.runs as usize]
    }

    /// The locations of all keys, in request order.
    pub fn places(&self) -> &[KeyPlace] {
        &self.places
    }

    /// The words of all requests. After adding the words of a request, the caller adds the request with
    /// [`BatchRequests::push`] or [`BatchRequests::refuse`].
    pub fn spans(&mut self) -> &mut Vec<Span> {
        &mut self.spans
    }

    /// Adds a request for the same command as the previous one, with equally many words. They start at `from`.
    #[inline(always)]
    pub fn push_similar(&mut self, buffer: &[u8], engine: &Engine, from: usize, info: &'static CommandInfo) {
        match self.runs.last_mut() {
            // The first request of a range always starts a new run.
            Some(run) if self.len > 0 && info.lock_keys.is_one() => {
                super::place(info, RequestWords { buffer, spans: &self.spans[from..] }, engine, &mut self.places);
                self.len += 1;
                run.len += 1;
            }
            _ => self.push(buffer, engine, from, info),
        }
    }

    /// Adds a request for a command. Its words start at `from`.
    pub fn push(&mut self, buffer: &[u8], engine: &Engine, from: usize, info: &'static CommandInfo) {
        let first = self.places.len();
        super::place(info, RequestWords { buffer, spans: &self.spans[from..] }, engine, &mut self.places);
        self.len += 1;
        let (words, places) = ((self.spans.len() - from) as u32, (self.places.len() - first) as u32);
        if self.len > 1
            && let Some(run) = self.runs.last_mut()
            && run.info.is_some_and(|last| std::ptr::eq(last, info))
            && (run.words.each, run.places.each) == (words, places)
            && run.error.is_none()
        {
            run.len += 1;
            return;
        }
        self.add(from, first, Some(info), None);
    }

    /// Adds a request that cannot run. Its words start at `from`.
    pub fn refuse(&mut self, from: usize, info: Option<&'static CommandInfo>, error: ErrorReply) {
        self.len += 1;
        self.add(from, self.places.len(), info, Some(Box::new(error)));
    }

    fn add(&mut self, word: usize, place: usize, info: Option<&'static CommandInfo>, error: Option<Box<ErrorReply>>) {
        let parts = |first: usize, end: usize| EqualSlices { first: first as u32, each: (end - first) as u32 };
        let (words, places) = (parts(word, self.spans.len()), parts(place, self.places.len()));
        self.runs.push(RequestRun { info, error, len: 1, words, places });
    }

    /// The words of a request.
    #[inline(always)]
    pub fn words_of(&self, run: &RequestRun, number: usize) -> &[Span] {
        &self.spans[run.words.of(number)]
    }

    /// The words and key locations of a run whose requests have one key each, from request `from` up to `end`. Also
    /// returns the index of the first location.
    pub fn of_one_key(
        &self,
        run: &RequestRun,
        from: usize,
        end: usize,
    ) -> (usize, impl Iterator<Item = (&[Span], KeyPlace)>) {
        let (words, places) = (run.words.of(from).start, run.places.of(from).start);
        let each = run.words.each as usize;
        let words = self.spans[words..words + (end - from) * each].chunks_exact(each);
        (places, words.zip(self.places[places..].iter().copied()))
    }

    /// The buffer offset of a request; 0 for the first request of its range.
    pub fn start_of(&self, range: RequestRange, run: &RequestRun, number: usize) -> usize {
        let first = run.words.of(number).start;
        if first == range.from.words as usize {
            return 0;
        }
        let Span { start, len } = self.spans[first - 1];
        (start + len) as usize + LINE_END
    }
}

impl RequestRange {
    /// The indexes of its key locations.
    pub fn places(self) -> Range<usize> {
        self.from.places as usize..self.to.places as usize
    }
}
