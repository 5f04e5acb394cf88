//! Creates and verifies the id of the store (rule B16).
//!
//! The id is the *name* of an object. Each broker puts a random one of its own and then proposes it, and the metadata
//! log takes the first. So no put overwrites another, and the chosen object is only in the store of its writer. A
//! broker whose store refuses the put proposes nothing.

use std::time::Duration;

use bytes::Bytes;
use millrace_types::Instant;

use super::{CallPurpose, Effect, KeeperContext};
use crate::health::UNREAD;
use crate::store::{Backoff, Failure, Lane, Outcome, Request};

/// The time between two readings of a verified id.
const INTERVAL: Duration = Duration::from_secs(30);

const CONTENT: &[u8] = b"Millrace brokers recognize their store by the name of this object. Do not delete it.\n";

#[derive(Debug)]
pub(super) struct Identity {
    folder: String,
    own: u64,
    /// The id to which the published health refers.
    known: Option<u64>,
    is_calling: bool,
    due: Instant,
    backoff: Backoff,
}

impl Identity {
    pub(super) fn new(folder: String, own: u64) -> Self {
        Self { folder, own, known: None, is_calling: false, due: Instant::ZERO, backoff: Backoff::default() }
    }

    fn path(&self, id: u64) -> String {
        format!("{}ids/{id:016x}", self.folder)
    }

    pub(super) fn advance(&mut self, context: KeeperContext<'_>, out: &mut Vec<Effect>) -> Instant {
        if self.known != context.store_id {
            self.known = context.store_id;
            self.due = Instant::ZERO;
            self.backoff = Backoff::default();
            context.health.set(Err(UNREAD.to_owned()));
        }
        if !self.is_calling && self.due <= context.now.instant {
            self.is_calling = true;
            let request = match self.known {
                Some(id) => Request::Get(self.path(id), None),
                None => Request::Put(self.path(self.own), vec![Bytes::from_static(CONTENT)]),
            };
            out.push(Effect::Call(CallPurpose::Identify(self.known), Lane::Control, request));
        }
        if self.is_calling { Instant::NEVER } else { self.due }
    }

    pub(super) fn done(
        &mut self,
        context: KeeperContext<'_>,
        id: Option<u64>,
        outcome: Outcome,
        out: &mut Vec<Effect>,
    ) {
        self.is_calling = false;
        if id != context.store_id {
            return;
        }
        self.due = context.now.instant.after(self.backoff.pause());
        let doubt = match (id, outcome) {
            (None, Ok(_)) => {
                out.push(Effect::Marked(self.own));
                "the metadata log has not recorded the id of the store yet".to_owned()
            }
            (None, Err(error)) => format!("the store cannot be written: {error}"),
            (Some(_), Ok(_)) => {
                self.due = context.now.instant.after(INTERVAL);
                self.backoff = Backoff::default();
                return context.health.set(Ok(()));
            }
            (Some(id), Err(error)) => match error.failure {
                Failure::Unavailable if context.health.is_verified() => return,
                Failure::Unavailable | Failure::Refused => format!("the store cannot be read: {error}"),
                Failure::NotFound => format!(
                    "the store lacks the cluster's object {}, so remote.store.url names a wrong bucket or prefix, or a \
                     directory that is not mounted or not shared by all brokers",
                    self.path(id)
                ),
            },
        };
        context.health.set(Err(doubt));
    }
}
