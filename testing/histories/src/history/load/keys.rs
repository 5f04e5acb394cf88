//! A process that reads and writes the keys of a store, and holds its locks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_client::ClientError;
use millrace_client::kv::{ABSENT, Entry, Lock, LockConfig, Store, StoreConfig, Write};
use millrace_driver::clock::now_ns;
use millrace_driver::error::BenchError;
use millrace_support::SeededRng;
use tokio::time::sleep;

use super::super::event::{KeyCall, KeyKind, Op, Phase};
use super::shared::{Load, TOPIC};

/// The processes move to the next group of keys after this time, which keeps each search of the checker short.
const GROUP_NS: u64 = 5_000_000_000;

struct User {
    process: u32,
    load: Arc<Load>,
    store: Store,
    rng: SeededRng,
    group: u64,
    /// The last answer for each key of the group.
    read: BTreeMap<u64, Option<Entry>>,
}

/// Makes one call after the other until the run ends.
///
/// # Errors
/// The store cannot be opened.
pub(crate) async fn user(process: u32, load: Arc<Load>) -> Result<(), BenchError> {
    let mut config = StoreConfig::new(&load.bootstrap, TOPIC);
    config.client = load.settings();
    if process.is_multiple_of(2) {
        // These processes give up during an election, so that some outcomes are unknown.
        config.client.api_timeout = Duration::from_millis(500);
    }
    let store = Store::open(config).await?;
    let rng = SeededRng::xorshift(load.seed, process.into());
    let mut user = User { process, load, store, rng, group: 0, read: BTreeMap::new() };
    while !user.load.is_over() {
        if std::mem::replace(&mut user.group, now_ns() / GROUP_NS) != user.group {
            user.read.clear();
        }
        if user.rng.one_in(8) { user.hold().await } else { user.work(None).await }
    }
    Ok(())
}

impl User {
    fn name(&self, key: u64) -> String {
        format!("{}/{key}", self.group)
    }

    fn call(&self, kind: KeyKind, key: u64) -> KeyCall {
        KeyCall { kind, group: self.group, key, called: now_ns(), ..KeyCall::default() }
    }

    fn record(&self, mut call: KeyCall, error: Option<&ClientError>) {
        let Some(error) = error else { return self.load.recorder.record(self.process, Phase::Ok, Op::Key(call)) };
        let is_unknown = call.kind != KeyKind::Get && error.possibly_written();
        if let Some(unmet) = error.unmet().filter(|_| !is_unknown) {
            call.unmet = Some(format!("{:?}", unmet.condition));
            call.revision = Some(unmet.found);
        }
        let phase = if is_unknown { Phase::Info } else { Phase::Fail };
        self.load.recorder.record_error(self.process, phase, Op::Key(call), error);
    }

    /// Reads a key, and writes it unless it is the lock.
    async fn work(&mut self, fence: Option<i64>) {
        let key = self.rng.below(4);
        let revision = self.get(key).await;
        sleep(Duration::from_micros(self.rng.below(2_000_000 / self.load.rate))).await;
        if key > 0 {
            let expected = revision.filter(|_| !self.rng.one_in(4));
            self.write(key, expected, fence).await;
        }
    }

    async fn get(&mut self, key: u64) -> Option<i64> {
        let mut call = self.call(KeyKind::Get, key);
        let result = match self.read.get(&key) {
            Some(stale) if self.load.is_weak && self.rng.one_in(200) => Ok(stale.clone()),
            _ => self.store.get(self.name(key)).await,
        };
        let entry = result.inspect_err(|error| self.record(call.clone(), Some(error))).ok()?;
        let revision = entry.as_ref().map_or(ABSENT, |entry| entry.revision);
        call.value = entry.as_ref().and_then(|entry| str::from_utf8(&entry.value).ok()?.parse().ok());
        call.revision = Some(revision);
        call.token = entry.as_ref().and_then(|entry| Some(entry.lease?.token));
        self.record(call, None);
        self.read.insert(key, entry);
        Some(revision)
    }

    async fn write(&mut self, key: u64, expected: Option<i64>, fence: Option<i64>) {
        let value = (!self.rng.one_in(6)).then(|| self.rng.number() >> 16);
        let (call, write) = match value {
            Some(value) => (self.call(KeyKind::Put, key), Write::put(self.name(key), value.to_string())),
            None => (self.call(KeyKind::Delete, key), Write::delete(self.name(key))),
        };
        let write = expected.into_iter().fold(write, Write::if_revision);
        let write = fence.into_iter().fold(write, |write, token| write.fenced(self.name(0), token));
        let result = self.store.write([write]).await;
        let revision = result.as_ref().ok().copied();
        self.record(KeyCall { value, expected, fence, revision, ..call }, result.as_ref().err());
    }

    /// Works under the lock if it gets it. Some holders sleep beyond their lease, and then write with its token.
    async fn hold(&mut self) {
        let value = self.rng.number() >> 16;
        let ttl = Duration::from_millis(self.rng.between(150, 899));
        let Some(lock) = self.acquire(value, ttl).await else { return };
        let fence = Some(lock.token());
        for _ in 0..self.rng.between(1, 2) {
            self.work(fence).await;
            let call = KeyCall { value: Some(value), fence, ..self.call(KeyKind::Renew, 0) };
            let result = lock.renew().await;
            self.record(KeyCall { until: result.is_ok().then(|| until(&lock)), ..call }, result.as_ref().err());
        }
        if self.rng.one_in(6) {
            sleep(ttl + ttl / 4).await;
            self.write(1, None, fence).await;
        }
        let call = KeyCall { fence, ..self.call(KeyKind::Release, 0) };
        self.record(call, lock.release().await.as_ref().err());
    }

    async fn acquire(&mut self, value: u64, ttl: Duration) -> Option<Lock> {
        let mut config = LockConfig::new(self.name(0), value.to_string(), ttl);
        config.auto_renew = false;
        let call = KeyCall { value: Some(value), expected: Some(ABSENT), ..self.call(KeyKind::Acquire, 0) };
        let result = self.store.acquire_within(config, Duration::from_millis(100 * self.rng.below(2))).await;
        if Duration::from_nanos(now_ns() - call.called) > ttl / 3 && !matches!(result, Ok(None)) {
            // The client renews a grant that has taken long, before it returns.
            let renewal = KeyCall { kind: KeyKind::Renew, expected: None, ..call.clone() };
            self.load.recorder.record(self.process, Phase::Info, Op::Key(renewal));
        }
        match &result {
            Ok(Some(lock)) => {
                self.record(KeyCall { revision: Some(lock.token()), until: Some(until(lock)), ..call }, None)
            }
            Ok(None) => {
                let call = KeyCall { unmet: Some("KeyOffset".to_owned()), ..call };
                self.load.recorder.record(self.process, Phase::Fail, Op::Key(call));
            }
            Err(error) => self.record(call, Some(error)),
        }
        result.ok()?
    }
}

/// The holder's own end, on the clock of the history. A delay between the two readings only makes it earlier.
fn until(lock: &Lock) -> u64 {
    let now = now_ns();
    lock.held_until().checked_duration_since(Instant::now()).map_or(0, |left| now + left.as_nanos() as u64)
}
