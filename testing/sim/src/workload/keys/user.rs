//! An application that reads and writes keys and holds locks, with one call at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use millrace_client::ClientError;
use millrace_client::core::kv::{CallId, Grant, LockConfig, Reply, StoreConfig, StoreCore, Write};
use millrace_client::core::{Machine, Random};
use millrace_protocol::conditional::{ABSENT, Condition, Query};
use millrace_support::SeededRng;
use millrace_types::{Instant, Offset};

use super::call::{Call, Kind};
use super::host::Host;
use crate::broker::Clock;
use crate::invariant::degraded::Work;
use crate::ledger::Change;
use crate::observed::Part;
use crate::options::{KeysOptions, MOST_DRIFT, Options, STORE};
use crate::workload::{BOOTSTRAP, Client, Context, Wire, client_config, encode};

/// The longest wait for a lock during the faults, in milliseconds.
const LOCK_WAIT: u64 = 200;

/// A user of the store. It never looks at the end of its lease, so only the fence stops its late writes.
#[derive(Debug)]
pub struct User {
    /// User 0 only reads, so no write makes it leave a deposed leader.
    number: u64,
    own: KeysOptions,
    host: Host,
    call: Option<Call>,
    grant: Option<Grant>,
    /// The time of the next call. It is `NEVER` once the user has got a lock after the faults, and died with it.
    next: Instant,
    /// The time at which the process is killed or paused.
    mishap: Instant,
    is_remade: bool,
    rng: SeededRng,
}

impl User {
    /// Creates the user `number`.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(number: u64, options: &Options, own: KeysOptions, mut rng: SeededRng) -> Result<Self, ClientError> {
        let mut config = StoreConfig::new(BOOTSTRAP, STORE);
        config.client = client_config(&mut rng, "user", options);
        if options.degraded.is_none() {
            config.client.request_timeout = Duration::from_millis(rng.pick(&[150, 300, 1_000]));
        }
        config.client.api_timeout = config.client.request_timeout * rng.pick(&[2, 10]);
        config.client.retry_backoff = super::BACKOFF;
        config.client.reconnect_backoff = super::BACKOFF;
        let clock = Clock { drift: MOST_DRIFT.cast_signed() * rng.pick(&[-1, -1, 0, 1]), ..Clock::default() };
        let host = Host { core: StoreCore::new(config, Random::new(rng.number()))?, clock, paused_until: None };
        let next = Instant::ZERO;
        let mishap = Instant::NEVER;
        Ok(Self { number, own, host, call: None, grant: None, next, mishap, is_remade: false, rng })
    }

    fn draw_kind(&mut self, cx: &Context<'_>) -> Kind {
        use Kind::{Acquire, Delete, Get, List, Put, Release, Renew};
        match &self.grant {
            _ if cx.calm => Acquire,
            _ if self.number == 0 => self.rng.pick(&[Get, List]),
            Some(grant) if grant.renew_at() <= self.host.own(cx.now).instant => self.rng.pick(&[Renew, Renew, Put]),
            Some(_) => self.rng.pick(&[Get, Put, Put, Delete, Renew, Release]),
            None => self.rng.pick(&[Get, List, Put, Put, Put, Delete, Acquire]),
        }
    }

    fn draw_change(&mut self, cx: &mut Context<'_>, kind: Kind) -> Change {
        let rng = &mut self.rng;
        let value = Some(encode(cx.history.new_value(), 0));
        let group = self.grant.as_ref().map_or_else(|| rng.below(self.own.groups) as u8, |grant| grant.lock.key[0]);
        let lock = Change { key: [group, 0], ..Change::default() };
        let fence = self.grant.as_ref().map(|grant| grant.token);
        match (kind, &self.grant) {
            (Kind::Get | Kind::List, _) => Change { key: [group, rng.pick(&[0, 1, 2, 3])], ..lock },
            (Kind::Acquire, _) => {
                let ttl = if cx.calm { 100_000 } else { rng.pick(&[100_000, 250_000, 600_000]) };
                Change { value, expected: Some(ABSENT), lease: Some(ttl), ..lock }
            }
            (Kind::Renew, Some(Grant { lock: held, .. })) => {
                Change { value: Some(held.holder.clone()), lease: held.ttl.as_micros().try_into().ok(), fence, ..lock }
            }
            (Kind::Renew | Kind::Release, _) => Change { fence, ..lock },
            (Kind::Put | Kind::Delete, _) => {
                // The conditions come from a recent state, as if the user had read it.
                let key = [group, rng.pick(&[1, 1, 2, 3])];
                let log = &cx.history.keys.log;
                let end = log.end - rng.pick(&[0, 0, 5]);
                let expected = rng.chance(60).then(|| log.entry(key, end).map_or(ABSENT, |(revision, ..)| revision));
                let offset = rng.chance(10).then_some(log.end);
                Change { key, value: value.filter(|_| kind == Kind::Put), offset, expected, fence, lease: None }
            }
        }
    }

    fn send(&mut self, cx: &mut Context<'_>, kind: Kind, change: &Change) -> Result<CallId, ClientError> {
        let now = self.host.own(cx.now);
        let key = Bytes::copy_from_slice(&change.key);
        let core = &mut self.host.core;
        let value = change.value.clone().unwrap_or_default();
        match (kind, &self.grant) {
            (Kind::Get, _) => core.read(now, Query::key(key)),
            (Kind::List, _) => core.read(now, Query { from: Bytes::new(), prefix: Some(Bytes::new()), limit: 100 }),
            (Kind::Acquire, _) => {
                let lock = LockConfig::new(key, value, Duration::from_micros(change.lease.unwrap_or(0)));
                let wait = if cx.calm { 900 } else { self.rng.pick(&[0, LOCK_WAIT]) };
                core.acquire(now, lock, Duration::from_millis(wait))
            }
            (Kind::Renew, Some(grant)) => core.renew(now, grant),
            (Kind::Release, Some(grant)) => {
                cx.history.keys.leases.release(grant.token);
                core.release(now, grant)
            }
            (_, grant) => {
                let write = if kind == Kind::Put { Write::put(key, value) } else { Write::delete(key) };
                let write = change.expected.into_iter().fold(write, Write::if_revision);
                let write = change.offset.into_iter().fold(write, Write::at_offset);
                core.write(now, &[grant.iter().fold(write, |write, grant| grant.fence(write))])
            }
        }
    }

    fn begin(&mut self, cx: &mut Context<'_>) -> Result<(), ClientError> {
        let kind = self.draw_kind(cx);
        let change = self.draw_change(cx, kind);
        self.send(cx, kind, &change)?;
        let called = cx.now.instant.as_micros();
        let begun = cx.history.keys.log.end;
        let missed = cx.history.keys.missed;
        self.call = Some(Call { process: self.number, kind, change, called, begun, missed });
        if !cx.calm && self.rng.chance(self.own.mishap_percent * if self.grant.is_some() { 3 } else { 1 }) {
            self.mishap = cx.now.instant.after(Duration::from_micros(self.rng.pick(&[0, 500, 10_000])));
        }
        if cx.options.faults.clock_ms > 0 && self.rng.chance(10) {
            self.host.clock.ahead = self.rng.pick(&[-300_000, 0, 300_000]);
        }
        Ok(())
    }

    fn finish(&mut self, cx: &mut Context<'_>, call: &Call, result: Result<Reply, ClientError>) {
        match &result {
            Ok(reply) => call.done(cx, reply, self.host.clock),
            Err(error) => call.failed(cx, Some(error)),
        }
        if result.as_ref().err().is_none_or(|error| error.unmet().is_some()) {
            let asked = call.called + if call.kind == Kind::Acquire { 1_000 * LOCK_WAIT } else { 0 };
            cx.history.service.served(Work::Key, format_args!("user {}", self.number), asked, cx.now);
        }
        self.next = cx.now.instant.after(Duration::from_micros(1 + self.rng.below(self.own.gap)));
        match result {
            Ok(Reply::Granted(_)) if cx.calm && call.kind == Kind::Acquire => self.next = Instant::NEVER,
            Ok(Reply::Granted(grant)) => self.grant = Some(grant),
            Err(error) if error.unmet().is_some_and(|unmet| unmet.condition == Condition::Fence) => self.grant = None,
            _ if call.kind == Kind::Release => self.grant = None,
            _ => {}
        }
    }

    fn kill_or_pause(&mut self, cx: &mut Context<'_>) -> Result<(), ClientError> {
        self.mishap = Instant::NEVER;
        if self.rng.chance(60) {
            self.host.paused_until = Some(cx.now.instant.after(Duration::from_millis(self.rng.between(50, 800))));
        } else {
            self.call.iter().for_each(|call| call.failed(cx, None));
            *self = Self { is_remade: true, ..Self::new(self.number, cx.options, self.own, self.rng.split())? };
        }
        Ok(())
    }
}

impl Client for User {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.host
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        if self.host.paused_until.is_some() {
            return false;
        }
        if let Some(event) = self.host.core.poll_event()
            && let Some(call) = self.call.take()
        {
            self.finish(cx, &call, event.result);
        }
        if self.wake() > cx.now.instant {
            return false;
        }
        let result = if self.mishap <= cx.now.instant { self.kill_or_pause(cx) } else { self.begin(cx) };
        result.map_err(|error| cx.history.violated("simulator", format!("the client refuses: {error}"))).is_ok()
    }

    fn wake(&self) -> Instant {
        self.host
            .paused_until
            .unwrap_or_else(|| if self.call.is_some() { self.mishap } else { self.mishap.min(self.next) })
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        (self.next != Instant::NEVER).then(|| format!("user {} has got no lock: {:?}", self.number, self.call))
    }

    fn take_remade(&mut self) -> bool {
        std::mem::take(&mut self.is_remade)
    }
}
