//! Invariant `lettered`: each dead letter stays until a redrive has passed it, or a command may remove it.

use std::collections::BTreeMap;

use millrace_types::{Offset, TopicPartition};

use super::Jobs;
use crate::invariant::violation;
use crate::observed::{Value, Violation};

/// A committed dead letter.
#[derive(Debug, Clone, Copy)]
pub struct Letter {
    /// Its job, unless the record was gone.
    pub job: Option<Value>,
    /// Whether a command may remove it.
    pub may_go: bool,
}

/// The dead letters of a run.
#[derive(Debug, Default)]
pub struct Letters {
    /// Those that exist, and that no redrive has passed.
    pub open: BTreeMap<(TopicPartition, Offset), Letter>,
    /// Whether a command may remove new ones. A guard knows only the letters from before its request.
    pub is_exposed: bool,
    /// Whether the deletion of their topic may take effect at any time.
    pub is_doomed: bool,
}

impl Jobs {
    /// Checks the letters that are gone.
    ///
    /// # Errors
    /// No command may remove one of them.
    pub fn letters_deleted(&mut self, is_gone: impl Fn(TopicPartition, Offset) -> bool) -> Result<(), Violation> {
        let gone = self.letters.open.extract_if(.., |(partition, offset), _| is_gone(*partition, *offset));
        let lost: Vec<_> = gone.filter(|(_, letter)| !letter.may_go).collect();
        if lost.is_empty() {
            return Ok(());
        }
        violation("lettered", format!("{lost:?} are deleted without force: {:?}", self.commands))
    }
}
