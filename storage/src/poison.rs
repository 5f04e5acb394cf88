//! Remembers a failure. Once it is set, the log or journal refuses every further write.
//!
//! After a failed `fdatasync`, Linux marks the dirty pages clean. The next call then reports success, although the
//! bytes never reached the disk. So such a failure is final until the process restarts (rule W7). After a passing
//! failure, a log that is opened again takes the place of the poisoned one (rule R28).

use std::path::Path;
use std::sync::{Arc, OnceLock};

use crate::disk::DiskError;
use crate::failure::{Activity, Failure};

/// The first failure of a log or journal. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Poison(Arc<Causes>);

/// The first failure of each class. A lasting one counts even if it follows a passing one.
#[derive(Debug, Default)]
struct Causes {
    lasting: OnceLock<Box<(Activity, DiskError)>>,
    passing: OnceLock<Box<(Activity, DiskError)>>,
}

impl Poison {
    /// Records a failed flush, unless an earlier one is recorded: the operator has to see the first one.
    pub fn set(&self, cause: &DiskError) {
        self.fail(Activity::Flush, cause);
    }

    /// Records that `activity` has failed.
    pub(crate) fn fail(&self, activity: Activity, cause: &DiskError) {
        let is_passing = Failure::new(activity, cause.clone()).is_passing();
        let slot = if is_passing { &self.0.passing } else { &self.0.lasting };
        slot.get_or_init(|| Box::new((activity, cause.clone())));
    }

    fn worst(&self) -> Option<&(Activity, DiskError)> {
        self.0.lasting.get().or_else(|| self.0.passing.get()).map(Box::as_ref)
    }

    /// The error of the failure, if there was one.
    #[must_use]
    pub fn cause(&self) -> Option<&DiskError> {
        self.worst().map(|(_, cause)| cause)
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        self.worst().map(|(activity, cause)| Failure::new(*activity, cause.clone()))
    }

    /// Whether a failure is recorded.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.worst().is_some()
    }

    /// Returns an error if a failure has been recorded. `path` is the file that the error names.
    ///
    /// # Errors
    /// [`DiskError::Poisoned`] with the first failure.
    pub fn check(&self, path: &Path) -> Result<(), DiskError> {
        match self.cause() {
            None => Ok(()),
            Some(cause) => Err(DiskError::Poisoned { path: path.to_owned(), cause: Box::new(cause.clone()) }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_failure_stays() {
        let poison = Poison::default();
        let shared = poison.clone();
        assert!(poison.check(Path::new("a")).is_ok());
        shared.set(&DiskError::Full { path: "first".into() });
        shared.set(&DiskError::Full { path: "second".into() });
        assert!(matches!(poison.cause(), Some(DiskError::Full { path }) if path == Path::new("first")));
        let error = poison.check(Path::new("a")).expect_err("a poisoned log refuses");
        assert!(matches!(error, DiskError::Poisoned { .. }));
        assert!(!error.is_full(), "a poisoned log is not merely full");
    }

    #[test]
    fn a_lasting_failure_counts_after_a_passing_one() {
        let poison = Poison::default();
        poison.fail(Activity::Swap, &DiskError::NoDescriptor { path: "first".into() });
        assert!(poison.failure().is_some_and(|failure| failure.is_passing()));
        poison.set(&DiskError::Full { path: "second".into() });
        assert!(poison.failure().is_some_and(|failure| !failure.is_passing()));
    }
}
