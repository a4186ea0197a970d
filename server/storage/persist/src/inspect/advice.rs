//! Advice for files that cannot be read.

use super::FailureCause;

/// A sentence for people.
pub(super) fn for_cause(cause: &FailureCause) -> &'static str {
    match cause {
        FailureCause::NotThere => {
            "Specify a file, such as dump.rdb in the data directory of a Redis server (CONFIG GET dir)."
        }
        FailureCause::Folder => "Specify the file in it. Its default name is dump.rdb.",
        FailureCause::System(_) => "Check the permissions of the file and the state of the disk.",
        FailureCause::Content(error) => error.problem.advice(),
    }
}
