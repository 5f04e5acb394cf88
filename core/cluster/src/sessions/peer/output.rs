//! Collects the effects that the session with one peer produces during a step.

use crate::sessions::event::SessionsEffect;
use crate::sessions::replicas::LocalReplicas;

/// The effects of the current step, and the local replicas to notify when a session changes.
pub(crate) struct Output<'a> {
    pub(super) effects: &'a mut Vec<SessionsEffect>,
    pub(super) replicas: &'a mut LocalReplicas,
}

impl<'a> Output<'a> {
    pub(in crate::sessions) const fn new(
        effects: &'a mut Vec<SessionsEffect>,
        replicas: &'a mut LocalReplicas,
    ) -> Self {
        Self { effects, replicas }
    }

    pub(super) fn push(&mut self, effect: SessionsEffect) {
        self.effects.push(effect);
    }
}
