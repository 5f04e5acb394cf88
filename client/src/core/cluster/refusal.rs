//! Handles refusals: failures of TLS or of a login that another attempt would only repeat.
//!
//! A refusal fails the requests for that broker at once. Requests that any broker can answer fail only when no address
//! works, because one broker with a bad certificate must not stop the whole client. The client keeps reconnecting with
//! its usual backoff, so it notices a renewed certificate or a restored user.
//!
//! Any other end of a connection is retried, because a starting or busy broker also closes connections. If no address
//! of the cluster works, a refusal also fails all calls of the application that are waiting. The client becomes
//! unusable only if the failed request was InitProducerId, EndTxn or a heartbeat of KIP-848.

use std::collections::BTreeMap;

use millrace_types::Instant;

use super::Cluster;
use super::link::{LinkKey, QueuedRequest};
use crate::error::ClientError;

/// The brokers that a refusal concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RefusalScope {
    /// One broker, on its data connection.
    Broker(i32),
    /// All brokers: no address works.
    All,
}

#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// The last refusal that occurred without any ready connection, and its link.
    last: Option<(LinkKey, ClientError)>,
    /// Whether all other addresses have failed too.
    is_general: bool,
    /// Refusals that the producer, consumer or admin client has not handled yet.
    news: BTreeMap<RefusalScope, ClientError>,
}

impl Refusals {
    /// Records that a connection has become ready.
    pub(super) fn admitted(&mut self) {
        self.last = None;
        self.is_general = false;
    }
}

impl Cluster {
    /// Returns the refusal that keeps the client away from all brokers, if there is one.
    pub(crate) fn refusal(&self) -> Option<&ClientError> {
        if !self.refusals.is_general {
            return None;
        }
        self.refusals.last.as_ref().map(|(_, error)| error)
    }

    /// Returns the refusals since the last call. The caller fails the work that waits for those brokers.
    pub(crate) fn take_refusals(&mut self) -> BTreeMap<RefusalScope, ClientError> {
        std::mem::take(&mut self.refusals.news)
    }

    /// Returns a refusal at an advertised address, if all advertised addresses have failed.
    pub(super) fn advertised_refusal(&self) -> Option<&ClientError> {
        let errors = self.metadata.nodes.keys().map(|id| self.links.get(&LinkKey::Data(*id))?.error.as_ref());
        errors.collect::<Option<Vec<_>>>()?.into_iter().find(|error| error.is_refusal())
    }

    /// Draws the consequences after the connection of link `key` has ended for `reason`.
    pub(super) fn check_refusal(&mut self, now: Instant, key: LinkKey, reason: &ClientError) {
        if !reason.is_refusal() {
            if self.refusals.last.as_ref().is_some_and(|(refusing, _)| *refusing == key) {
                self.refusals.admitted();
            }
        } else {
            if let LinkKey::Data(broker) = key {
                self.refusals.news.insert(RefusalScope::Broker(broker), reason.clone());
            }
            if !self.connections.values().any(|(_, connection)| connection.is_ready()) {
                self.refusals.last = Some((key, reason.clone()));
            }
        }
        let Some((_, error)) = self.refusals.last.clone() else { return };
        let brokers = self.metadata.nodes.keys().map(|id| LinkKey::Data(*id));
        let mut keys = (0..self.config.bootstrap.len()).map(LinkKey::Bootstrap).chain(brokers);
        if self.stopped || !keys.all(|key| self.has_failed(now, key)) {
            return;
        }
        self.refusals.is_general = true;
        let mut waiting: Vec<QueuedRequest> = self.any.drain(..).chain(self.coordinators.drain()).collect();
        waiting.extend(self.links.values_mut().flat_map(|link| link.queue.drain(..)));
        for queued in waiting {
            self.answer(queued.id, Err(error.clone()));
        }
        self.refusals.news.insert(RefusalScope::All, error);
    }

    /// Whether the last connection of a link has failed, or its current one gets no response.
    fn has_failed(&self, now: Instant, key: LinkKey) -> bool {
        let Some(link) = self.links.get(&key) else { return false };
        match link.connection.and_then(|id| self.connections.get(&id)) {
            Some((_, connection)) if link.error.is_none() => connection.silent_at(self.config.silence_timeout) <= now,
            _ => link.error.is_some(),
        }
    }
}
