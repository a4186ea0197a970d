//! Counts the errors of a script for `INFO errorstats`. As in Redis, each is counted once, whether the script catches it,
//! returns it or ends with it.

use larder_engine::stats::Stats;
use larder_request::error_reply::ErrorReply;
use std::cell::RefCell;

pub struct ErrorCounts<'a> {
    stats: &'a Stats,
    /// The last error of a command, which is not counted yet.
    last: RefCell<Option<Vec<u8>>>,
}

impl<'a> ErrorCounts<'a> {
    pub fn new(stats: &'a Stats) -> ErrorCounts<'a> {
        ErrorCounts { stats, last: RefCell::new(None) }
    }

    /// A command of the script has failed.
    pub fn add_failed_command(&self, error: &ErrorReply) {
        self.count(self.last.replace(Some(error.wire())));
    }

    /// The reply of the script has an error. It may be that of a command.
    pub fn add_returned(&self, text: &[u8]) {
        if self.last.borrow().as_deref() != Some(text) {
            self.count(Some(text.to_vec()));
        }
    }

    /// The script has ended, perhaps with an error. The caller counts that one.
    pub fn finish(self, failure: Option<&ErrorReply>) {
        let last = self.last.take();
        let is_last = failure.is_some_and(|failure| last.as_ref().is_some_and(|last| failure.wire().starts_with(last)));
        self.count(last.filter(|_| !is_last));
    }

    fn count(&self, error: Option<Vec<u8>>) {
        if let Some(text) = error {
            self.stats.error(ErrorReply::Bytes(text).code());
        }
    }
}
