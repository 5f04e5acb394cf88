//! A client for one request that the client library cannot encode.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use millrace_types::{Instant, Now, Offset};

use super::raw::{Raw, Reply};
use super::{Client, Context, Wire};
use crate::observed::Part;
use crate::options::Options;

/// Sends its request once, and passes the body of the response to `F`.
pub(crate) struct Single<F> {
    raw: Raw,
    done: Option<F>,
}

impl<F: FnOnce(Option<Bytes>)> Single<F> {
    /// Sends version 0 of `request` to the broker with the index `broker`, or else to the next one that runs.
    pub(crate) fn new(now: Now, options: &Options, broker: u64, request: &impl Request, done: F) -> Self {
        let mut raw = Raw::new(options.cluster.brokers);
        raw.move_to(broker);
        raw.ask(now, 0, request);
        Self { raw, done: Some(done) }
    }
}

impl<F: FnOnce(Option<Bytes>)> Client for Single<F> {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.raw
    }

    fn work(&mut self, _cx: &mut Context<'_>) -> bool {
        if let Some(reply) = self.raw.reply()
            && let Some(done) = self.done.take()
        {
            done(if let Reply::Body(body) = reply { Some(body) } else { None });
        }
        false
    }

    fn wake(&self) -> Instant {
        Instant::NEVER
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        None
    }
}
