//! The rates that all connections of one broker share, whichever thread serves them.
//!
//! With a quota on a user, all client ids of that user count towards one rate. With a quota on the default client id,
//! each client id has a rate of its own.
//!
//! Clients choose their ids freely, so the broker bounds the memory in which it measures rates. Only the first 256
//! bytes of a client id count. A user's client ids get up to 65,536 separate rates. With a small memory budget they get
//! fewer: as many as the budget allows connections. That user's further client ids share one rate, and room remains for
//! the rates of other users.
//!
//! No quota applies before a login, or to a broker's own requests.
//!
//! Beside the byte rates, there are these quotas:
//!
//! - `request_percentage` counts the time that a connection runs on its own thread and on worker threads, but not the
//!   work of replicas and coordinators. It mutes a connection for at most the length of one sample.
//! - `controller_mutation_rate` (KIP-599) counts created and deleted partitions in a token bucket. While the bucket is
//!   not overdrawn, a topic is accepted however many partitions it has. Otherwise it gets `THROTTLING_QUOTA_EXCEEDED`.
//!   A topic whose change fails is not counted. Each broker has its own bucket, since there is no controller.
//! - If an address exceeds its `connection_creation_rate`, its new connection is closed after a delay, which slows its
//!   retries. If all clients together exceed `max.connection.creation.rate`, the listener pauses before it accepts
//!   more.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use millrace_cluster::Directory;
use millrace_metadata::Image;
use millrace_metadata::config::{MAX_CONNECTION_CREATION_RATE, Share};
use millrace_mutation::mutation;
use millrace_pools::{Kind, Owner, Pool};
use millrace_types::quota::{EntityName, QuotaEntity, QuotaKey};
use millrace_types::{Instant, Principal};
use parking_lot::Mutex;

use super::meter::{Limit, Meter, Window};
use super::table::Table;
use crate::settings::Settings;

/// The most rates of client ids, and also of addresses. Clients choose these freely.
pub(super) const MAX_RATES: usize = if cfg!(test) { 64 } else { 65_536 };
/// A smaller budget allows one such rate for so many bytes of the connections' share: one for each connection.
const SHARE_PER_RATE: usize = 16 << 10;
/// Client ids that agree in this many bytes share their rates. A client id can be 32 KiB long.
const CLIENT_ID_BYTES: usize = 256;

/// Identifies a rate of a user, a client id, or both.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    kind: QuotaKey,
    user: Option<Principal>,
    client: Client,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    /// The quota does not depend on the client id.
    Any,
    Id(Box<[u8]>),
    /// All client ids for which the table had no room.
    Surplus,
}

/// The quotas of one user with one client id.
#[derive(Debug)]
pub(super) struct Account {
    /// The value of [`Quotas::version`] for which the quotas were looked up. `None` if a rate had no room in the
    /// table, so that the next request looks again.
    pub(super) version: Option<u64>,
    pub(super) principal: Principal,
    pub(super) client_id: String,
    pub(super) produce: Option<Limit>,
    pub(super) fetch: Option<Limit>,
    pub(super) request: Option<Limit>,
    pub(super) mutation: Option<Limit>,
}

impl Account {
    pub(super) fn bounds(&self) -> [Option<f64>; 4] {
        [&self.produce, &self.fetch, &self.request, &self.mutation].map(|limit| limit.as_ref().map(|it| it.bound))
    }
}

/// The decision about a new connection (KIP-612).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The connection is served after this pause, in which its listener accepts no other connection.
    Serve(Duration),
    /// The client's address is over its quota. The connection is closed after this delay, which slows down retries.
    Close(Duration),
}

/// The waits that one kind of quota has imposed since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Throttled {
    /// Kafka's name of the quota.
    pub quota: &'static str,
    /// The number of waits.
    pub count: u64,
    /// The sum of the waits.
    pub time: Duration,
}

/// The number of waits, and their sum in microseconds.
#[derive(Debug, Default)]
struct Waits(AtomicU64, AtomicU64);

impl Waits {
    fn add(&self, wait: Duration) {
        self.0.fetch_add(1, Relaxed);
        self.1.fetch_add(u64::try_from(wait.as_micros()).unwrap_or(0), Relaxed);
    }

    fn read(&self, quota: &'static str) -> Throttled {
        Throttled { quota, count: self.0.load(Relaxed), time: Duration::from_micros(self.1.load(Relaxed)) }
    }
}

/// The rates of one broker's clients.
#[derive(Debug)]
pub struct Quotas {
    directory: Arc<Directory>,
    window: Window,
    version: AtomicU64,
    clients: Table<Key>,
    /// The places of invented client ids in `clients`. One user gets about `most` of them.
    client_ids: Pool,
    most: usize,
    /// The key `None` stands for all addresses for which the table had no room.
    addresses: Table<Option<IpAddr>>,
    /// The value of `max.connection.creation.rate`, and the meter of all new connections.
    connections: (AtomicI64, Arc<Mutex<Meter>>),
    waits: Vec<(QuotaKey, Waits)>,
    accept_pauses: Waits,
}

impl Quotas {
    pub(crate) fn new(directory: Arc<Directory>, settings: &Settings) -> Self {
        let most = MAX_RATES.min(settings.memory(Share::Connections) / SHARE_PER_RATE);
        let quotas = Self {
            directory,
            window: Window { samples: settings.quota_samples, sample: settings.quota_sample },
            version: AtomicU64::new(0),
            clients: Table::new(),
            client_ids: Pool::new(Kind::Connections, most + most.div_ceil(7)),
            most,
            addresses: Table::new(),
            connections: (AtomicI64::new(0), Arc::default()),
            waits: QuotaKey::EVERY.iter().map(|kind| (*kind, Waits::default())).collect(),
            accept_pauses: Waits::default(),
        };
        quotas.refresh(&quotas.directory.image());
        quotas
    }

    /// Takes note of a metadata image. It must be called for each image that is published.
    pub(crate) fn refresh(&self, image: &Image) {
        self.version.store(version_of(image), Relaxed);
        self.connections.0.store(image.layers().get(MAX_CONNECTION_CREATION_RATE), Relaxed);
    }

    /// Whether any quota is set in the cluster.
    #[must_use]
    pub fn exist(&self) -> bool {
        self.version() != 0
    }

    /// Returns 0 if no quota is set. Otherwise the value changes whenever a quota may have changed.
    pub(super) fn version(&self) -> u64 {
        self.version.load(Relaxed)
    }

    /// Looks up the quotas of a client.
    pub(super) fn account(&self, principal: &Principal, client_id: &str) -> Account {
        let image = self.directory.image();
        let mut version = Some(version_of(&image));
        let mut limit = |kind| {
            if principal.is_broker() {
                return None;
            }
            let (bound, entity) = image.security().quota(kind, principal.name(), client_id)?;
            let key = key_of(kind, entity, principal, client_id);
            let meter = self.own_meter(key, entity, principal).unwrap_or_else(|| {
                version = None;
                self.surplus_meter(kind, principal)
            });
            Some(Limit::new(bound, self.window, meter))
        };
        let produce = limit(QuotaKey::ProducerByteRate);
        let fetch = limit(QuotaKey::ConsumerByteRate);
        let request = limit(QuotaKey::RequestPercentage);
        let mutation = limit(QuotaKey::ControllerMutationRate);
        let principal = principal.clone();
        let client_id = client_id.to_owned();
        Account { version, principal, client_id, produce, fetch, request, mutation }
    }

    /// Returns the meter of `key` if the table has room. Invented client ids can fill only part of the table, so they
    /// do not displace users. A quota without a default has only one key, and always gets a meter.
    fn own_meter(&self, key: Key, entity: &QuotaEntity, principal: &Principal) -> Option<Arc<Mutex<Meter>>> {
        match (&entity.user, &entity.client_id) {
            (_, Some(EntityName::Default)) => {
                self.clients.meter_of(key, &self.client_ids.account(&Owner::User(principal.as_str().into())))
            }
            (Some(EntityName::Default), _) => self.clients.meter_within(key, 2 * MAX_RATES),
            _ => Some(self.clients.meter(key)),
        }
    }

    /// Returns the meter that a user's client ids share while the table is full.
    fn surplus_meter(&self, kind: QuotaKey, principal: &Principal) -> Arc<Mutex<Meter>> {
        let key = |user| Key { kind, user, client: Client::Surplus };
        let of_user = self.clients.meter_within(key(Some(principal.without_groups())), 2 * MAX_RATES);
        of_user.unwrap_or_else(|| self.clients.meter(key(None)))
    }

    /// Counts a new connection from `address`, and decides whether it is served. A refused connection is not counted,
    /// so one address cannot use up the rate of the whole broker.
    pub fn admit(&self, now: Instant, address: IpAddr) -> Admission {
        if let Some(limit) = self.address_limit(address.to_canonical()) {
            limit.add(now, 1.0);
            let delay = limit.short_wait(now);
            if !delay.is_zero() {
                limit.add(now, -1.0);
                self.count_wait(QuotaKey::ConnectionCreationRate, delay);
                return Admission::Close(delay);
            }
        }
        let bound = self.connections.0.load(Relaxed);
        let meter = &self.connections.1;
        if bound >= i64::from(i32::MAX) {
            return Admission::Serve(Duration::ZERO);
        }
        let limit = Limit::new(bound as f64, self.window, Arc::clone(meter));
        limit.add(now, 1.0);
        let pause = limit.short_wait(now);
        if !pause.is_zero() {
            self.accept_pauses.add(pause);
        }
        Admission::Serve(pause)
    }

    /// Counts a new HTTP connection, or returns the delay if `address` is over its quota. The rate of the whole broker
    /// is left out: HTTP clients would use it up, and pause the listeners of Kafka clients.
    pub fn admit_http(&self, now: Instant, address: IpAddr) -> Option<Duration> {
        let limit = self.address_limit(address)?;
        limit.add(now, 1.0);
        let delay = Some(limit.short_wait(now)).filter(|delay| !delay.is_zero())?;
        limit.add(now, -1.0);
        self.count_wait(QuotaKey::ConnectionCreationRate, delay);
        Some(delay)
    }

    /// Counts thread `time` of a client without a Kafka connection.
    pub fn count_time(&self, now: Instant, user: &Principal, client_id: &str, time: Duration) {
        if let Some(limit) = self.request_limit(user, client_id) {
            limit.add(now, time.as_secs_f64() * 100.0);
        }
    }

    /// Returns the wait that its thread time imposes on such a client.
    pub fn request_wait(&self, now: Instant, user: &Principal, client_id: &str) -> Duration {
        let wait = self.request_limit(user, client_id).map_or(Duration::ZERO, |limit| limit.short_wait(now));
        if !wait.is_zero() {
            self.count_wait(QuotaKey::RequestPercentage, wait);
        }
        wait
    }

    fn request_limit(&self, user: &Principal, client_id: &str) -> Option<Limit> {
        if self.exist() { self.account(user, client_id).request } else { None }
    }

    fn address_limit(&self, address: IpAddr) -> Option<Limit> {
        if !self.exist() {
            return None;
        }
        let bound = self.directory.image().security().ip_quota(&address.to_string())?;
        let meter = self.addresses.meter_within(Some(address), self.most);
        Some(Limit::new(bound, self.window, meter.unwrap_or_else(|| self.addresses.meter(None))))
    }

    pub(super) fn count_wait(&self, kind: QuotaKey, wait: Duration) {
        for (_, waits) in self.waits.iter().filter(|(of, _)| *of == kind) {
            waits.add(wait);
        }
    }

    /// Returns the waits of each kind of quota.
    pub fn throttled(&self) -> impl Iterator<Item = Throttled> {
        let of_quotas = self.waits.iter().map(|(kind, waits)| waits.read(kind.name()));
        of_quotas.chain([self.accept_pauses.read(MAX_CONNECTION_CREATION_RATE.name)])
    }

    /// Returns the number of rates that are being measured.
    #[must_use]
    pub fn rates(&self) -> usize {
        self.clients.len() + self.addresses.len()
    }

    /// Forgets the rates of idle clients. The host calls it every few seconds.
    pub fn sweep(&self, now: Instant) {
        self.clients.sweep(self.window, now);
        self.addresses.sweep(self.window, now);
    }
}

fn version_of(image: &Image) -> u64 {
    if image.security().has_quotas() { image.epoch().saturating_add(1) } else { 0 }
}

/// Returns the key of the rate to which the quota of `entity` applies. The key has the same parts as the entity, but
/// with the client's own names in place of defaults. So a user cannot escape a user quota by changing its client id.
#[mutation(RatePerClientId => Key { kind, user: Some(principal.clone()), client: Client::Id(client_id.as_bytes().into()) })]
fn key_of(kind: QuotaKey, entity: &QuotaEntity, principal: &Principal, client_id: &str) -> Key {
    let id = || Client::Id(client_id.bytes().take(CLIENT_ID_BYTES).collect());
    let client = if entity.client_id.is_some() { id() } else { Client::Any };
    Key { kind, user: entity.user.as_ref().map(|_| principal.without_groups()), client }
}
