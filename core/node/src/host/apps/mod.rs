//! Carries out the calls of the applications.

pub(super) mod dead_letters;
pub(super) mod queues;
