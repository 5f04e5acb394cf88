//! Remembers a failed flush. Once it is set, the log or journal refuses every further write.
//!
//! After a failed `fdatasync`, Linux marks the dirty pages clean. The next call then reports success, although the
//! bytes never reached the disk. So a failure is final until the process restarts (rule W7).

use std::path::Path;
use std::sync::{Arc, OnceLock};

use crate::disk::DiskError;

/// The first failure of a log or journal. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Poison(Arc<OnceLock<DiskError>>);

impl Poison {
    /// Records the first failure. Later ones are ignored: the operator has to see the first one.
    pub fn set(&self, cause: &DiskError) {
        self.0.get_or_init(|| cause.clone());
    }

    /// The first failure, if there was one.
    #[must_use]
    pub fn cause(&self) -> Option<&DiskError> {
        self.0.get()
    }

    /// Whether a flush has failed.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.0.get().is_some()
    }

    /// Returns an error if a failure has been recorded. `path` is the file that the error names.
    ///
    /// # Errors
    /// [`DiskError::Poisoned`] with the first failure.
    pub fn check(&self, path: &Path) -> Result<(), DiskError> {
        match self.0.get() {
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
}
