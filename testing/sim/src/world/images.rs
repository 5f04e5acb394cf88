//! White-box checks of the metadata log. They run after each step that changes a broker's metadata state (its `Image`).

use std::sync::Arc;

use millrace_metadata::{CommandResult, Image};
use millrace_replica::ReplyTo;

use super::World;
use crate::invariant::{bound, consistent, finalized, founded, limits, removed};

impl World {
    /// Checks the durable metadata of the process on machine `at`, if it has changed.
    pub(super) fn watch_image(&mut self, at: usize) {
        let machine = &mut self.brokers[at];
        let Some(image) = machine.process.as_deref().map(|process| process.durable_image()) else { return };
        if image.epoch() == 0 || machine.image.as_ref().is_some_and(|known| Arc::ptr_eq(known, image)) {
            return;
        }
        let image = Arc::clone(image);
        if let Some(before) = machine.image.replace(Arc::clone(&image)) {
            self.history.check(founded::check_opening(&before, &image));
        }
        self.history.check(self.chains.check(machine.broker, &image));
        self.history.check(founded::check(self.newest.as_deref().map(Image::cluster_id), &image));
        let is_newest = self.newest.as_ref().is_none_or(|newest| newest.epoch() < image.epoch());
        if !is_newest {
            return;
        }
        for check in [consistent::check, bound::check, finalized::check, limits::check] {
            self.history.check(check(&image));
        }
        self.history.check(removed::check(&image, &self.ghosts));
        self.watch_return(&image);
        // Restore points upload open transactions, and keep objects that no manifest names. I58 checks such a store.
        if !self.options.has_points() && self.options.checks_tiers() {
            self.watch_folders(&image);
        }
        if image.membership().is_open() {
            let before = self.newest.replace(Arc::clone(&image));
            self.watch_membership(before.as_deref(), &image);
        }
    }

    /// Records that the metadata core on machine `at` has received a command.
    pub(super) fn command_asked(&mut self, at: usize, call: ReplyTo) {
        let newest = self.newest.as_deref().map_or(0, Image::epoch);
        self.brokers[at].asked.asked(call, newest);
    }

    /// Checks the answer to a command.
    pub(super) fn command_answered(&mut self, at: usize, call: ReplyTo, result: &CommandResult) {
        let machine = &mut self.brokers[at];
        let checked = machine.asked.answered(call, machine.image.as_deref().map_or(0, Image::epoch));
        if !matches!(result, CommandResult::Failed(_)) {
            self.history.check(checked);
        }
        self.operator_answered(at, call, result);
    }
}
