//! The share of a broker that the requests for records may use: their number, their threads and their rate.
//!
//! The pool `searches` has a sixteenth of the memory budget, of which one user gets at most 224 MiB. A request waits up
//! to a second for room, and then gets 429; a tail keeps waiting.
//!
//! A search returns fewer records than usual, and a cursor for the rest, in three cases: the broker's memory budget is
//! below 1 GiB, the pool `searches` is nearly full, or a quota delays the search.
//!
//! Searches decompress and filter records on threads of low priority, so they get slow on a broker without idle CPUs. A
//! broker has one such thread for every two CPUs, and four at most. Each thread holds one decompressed batch of up to
//! 256 MiB, and a decoded key and value of up to 16 MiB each.
//!
//! While a batch or the JSON of a record exceeds 1 MiB, a search takes up to 56 MiB and two batches, and a poll of a
//! tail up to 16 MiB and two batches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use millrace_host::Pool;
use millrace_metadata::config::Share;
use millrace_node::FrontState;
use millrace_pools::{Account, Charge, Full, Kind};
use millrace_types::{Instant, Principal};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::codec::CLIENT_ID;
use crate::error::{ServiceError, StatusCode};
use crate::host::{Requester, ServiceHost};

/// How long a request waits for a place. Most searches take milliseconds, so a burst of page loads passes.
const PLACE_WAIT: Duration = Duration::from_secs(1);

/// The bytes that all readers together may fetch in a second. An arbiter copies each of them, at its own priority.
const BYTES_PER_SECOND: f64 = 1e9;

/// How far readers may be ahead of that rate. Timers cannot wait for less than a millisecond.
const BURST: Duration = Duration::from_millis(3);

/// The memory of a search and of a tail's round, while no batch exceeds 1 MiB.
const SEARCH_BYTES: usize = 16 << 20;
const ROUND_BYTES: usize = 6 << 20;

/// The least memory with which a reader begins.
const LEAST_BYTES: usize = 32 << 10;

/// The most memory of all readers. More of them would only wait for the workers.
const POOL_BYTES: usize = 256 << 20;

/// The purpose of a [`Place`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A search in records.
    Search,
    /// A tail or a watch.
    Tail,
    /// A timeline.
    Timeline,
    /// A page of keys.
    List,
    /// An acquire that waits for a lock. Renewals and releases need no place.
    Acquire,
    /// A tail's round, a command, or an unread answer of any other route.
    Other,
}

/// The limits that all requests for records share.
pub struct Capacity {
    node: Arc<FrontState>,
    places: Arc<Places>,
    pub(crate) produces: ThrottleDeadlines,
    /// Reads by key have their own quota, which must not delay a renewal.
    pub(crate) reads: ThrottleDeadlines,
    host: Arc<dyn ServiceHost>,
    /// One permit for each worker without a job.
    idle: Arc<Semaphore>,

    /// The moment at which the bytes fetched so far are within [`BYTES_PER_SECOND`].
    paced: Mutex<Instant>,
}

/// The end of the wait that a quota has imposed on each user. A Kafka client's connection is muted for that time, but a
/// request from here has no lasting connection.
#[derive(Debug, Default)]
pub(crate) struct ThrottleDeadlines(Mutex<BTreeMap<Principal, Instant>>);

/// A large answer. It keeps its place among the requests until its client has read it.
pub struct RenderedBody {
    /// The answer.
    pub json: String,
    /// Frees the place when it is dropped.
    pub place: Place,
}

#[derive(Default)]
struct Places {
    /// The number of places of each [`Purpose`].
    counts: [AtomicUsize; 6],
    released: Notify,
}

/// A request's part of a pool, until it is dropped.
pub struct Place {
    charge: Charge,
    purpose: Purpose,
    places: Arc<Places>,
}

impl Place {
    /// The memory that the place has.
    pub const fn bytes(&self) -> usize {
        self.charge.amount()
    }

    /// The size of the pool.
    pub fn pool_bytes(&self) -> usize {
        self.charge.account().pool().size()
    }

    /// Charges `bytes` for an answer that can be asked for again. Fails with 429 if it does not fit.
    pub fn fit(&mut self, bytes: usize) -> Result<(), ServiceError> {
        grow_to(&mut self.charge, bytes).map_err(|full| too_many(&full))?;
        self.set(bytes);
        Ok(())
    }

    /// Replaces the estimate by the bytes that the request really holds.
    pub(crate) fn set(&mut self, bytes: usize) {
        self.charge.set(bytes);
        self.places.released.notify_waiters();
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.counts[self.purpose as usize].fetch_sub(1, Relaxed);
        self.set(0);
    }
}

impl RenderedBody {
    /// Charges `json` to `place` until the client has read it.
    pub fn new(mut json: String, mut place: Place) -> Result<Self, ServiceError> {
        json.shrink_to_fit();
        place.fit(json.len())?;
        Ok(Self { json, place })
    }
}

fn too_many(full: &Full) -> ServiceError {
    let message = format!("{full}; try again, or ask another broker");
    ServiceError::new(StatusCode::TOO_MANY_REQUESTS, "TOO_MANY_READERS", message)
}

/// An answer of any size passes while the pool is nearly empty, where it leaves the reserve. So does the only answer of
/// an administrator.
fn grow_to(charge: &mut Charge, bytes: usize) -> Result<(), Full> {
    let account = charge.account();
    let own = charge.amount();
    let is_alone = account.pool().used().saturating_sub(own) <= account.pool().size() / 32;
    if bytes <= own || is_alone || (account.held() == own && account.owner().is_privileged()) {
        charge.set(bytes);
        return Ok(());
    }
    charge.grow(bytes - own)
}

/// Takes `wanted` bytes. An owner that holds little gets fewer if the pool is nearly full, and reads in smaller steps.
fn grant(account: &Account, wanted: usize) -> Option<Charge> {
    let room = account.room();
    let held = account.held();
    if room >= wanted {
        account.take(wanted).ok()
    } else if room / 2 >= held.max(LEAST_BYTES) {
        account.take(room / 2).ok()
    } else {
        // Answers that cannot be asked for again can fill even the reserve.
        (held == 0 && account.owner().is_privileged()).then(|| account.charge(LEAST_BYTES))
    }
}

impl Capacity {
    /// Tails and waiting acquires last long, so one owner gets a quarter of the interface's `connections` for each.
    pub(crate) fn new(host: &Arc<dyn ServiceHost>, node: &Arc<FrontState>, connections: usize, threads: usize) -> Self {
        let lasting = (connections / 4).clamp(2, 32);
        for kind in [Kind::Tails, Kind::LockWaits] {
            // The places that this owner must leave to the others and to the administrators come on top.
            node.pools.get(kind).sized(lasting + (lasting - 1).div_ceil(8) + 1);
        }
        node.pools.get(Kind::Searches).sized(node.settings.memory(Share::Searches).min(POOL_BYTES));
        Self {
            node: Arc::clone(node),
            places: Arc::default(),
            produces: ThrottleDeadlines::default(),
            reads: ThrottleDeadlines::default(),
            host: Arc::clone(host),
            idle: Arc::new(Semaphore::new(threads)),
            paced: Mutex::new(Instant::ZERO),
        }
    }

    /// The kinds of readers, each with the number that is being served.
    pub fn readers(&self) -> [(&'static str, usize); 5] {
        use Purpose::{Acquire, List, Search, Tail, Timeline};
        [("searches", Search), ("tails", Tail), ("timelines", Timeline), ("lists", List), ("acquires", Acquire)]
            .map(|(name, purpose)| (name, self.places.counts[purpose as usize].load(Relaxed)))
    }

    fn account(&self, kind: Kind, user: &Requester) -> Account {
        self.node.pools.get(kind).account(&self.node.directory.image().client_owner(&user.principal, &user.host))
    }

    fn place(&self, purpose: Purpose, charge: Charge) -> Place {
        self.places.counts[purpose as usize].fetch_add(1, Relaxed);
        Place { charge, purpose, places: Arc::clone(&self.places) }
    }

    /// Takes a place, or fails with 429. Only memory is waited for, since tails and acquires do not end soon.
    pub async fn take(&self, user: &Requester, purpose: Purpose) -> Result<Place, ServiceError> {
        let charge = match purpose {
            Purpose::Tail => self.account(Kind::Tails, user).take(1),
            Purpose::Acquire => self.account(Kind::LockWaits, user).take(1),
            Purpose::Search | Purpose::Timeline => self.reserve(user, SEARCH_BYTES).await,
            Purpose::List | Purpose::Other => self.reserve(user, ROUND_BYTES).await,
        };
        Ok(self.place(purpose, charge.map_err(|full| too_many(&full))?))
    }

    async fn reserve(&self, user: &Requester, bytes: usize) -> Result<Charge, Full> {
        let account = self.account(Kind::Searches, user);
        let granted = async {
            loop {
                let released = self.places.released.notified();
                match grant(&account, bytes.min(account.pool().size() / 4)) {
                    Some(charge) => return charge,
                    None => released.await,
                }
            }
        };
        self.host.within(PLACE_WAIT, granted).await.ok_or_else(|| account.refuse())
    }

    /// Gives the memory of `place` up for `time`. Returns whether it has got all of it back.
    pub(crate) async fn pause(&self, user: &Requester, place: &mut Place, time: Duration) -> bool {
        let bytes = place.bytes();
        place.set(0);
        self.host.sleep(time).await;
        if let Ok(charge) = self.reserve(user, bytes).await {
            place.charge = charge;
        }
        place.bytes() >= bytes
    }

    /// Charges an answer until its client has read it. If the request `may_repeat`, this fails with 429 for a user
    /// without the room.
    pub fn hold_answer(&self, user: &Requester, bytes: usize, may_repeat: bool) -> Result<Place, ServiceError> {
        let charge = self.account(Kind::Searches, user).charge(if may_repeat { 0 } else { bytes });
        let mut place = self.place(Purpose::Other, charge);
        place.fit(bytes)?;
        Ok(place)
    }

    /// Charges a command of `bytes` from a Kafka connection, if its user has room. A least charge bounds their number.
    pub fn hold_command(&self, user: &Requester, bytes: usize) -> Option<Place> {
        let account = self.account(Kind::Searches, user);
        let mut charge = grant(&account, account.pool().size() / 32).ok_or_else(|| account.refuse()).ok()?;
        charge.set(charge.amount().max(4 * bytes));
        Some(self.place(Purpose::Other, charge))
    }

    /// Counts thread `time` against the user's `request_percentage`.
    pub fn worked(&self, user: &Requester, time: Duration) {
        self.node.quotas.count_time(self.host.instant(), &user.principal, CLIENT_ID, time);
    }

    /// Returns the wait that `request_percentage` imposes on the user's next request.
    pub fn request_wait(&self, user: &Requester) -> Duration {
        self.node.quotas.request_wait(self.host.instant(), &user.principal, CLIENT_ID)
    }

    /// Returns the wait that a quota imposes on the user's next write. Fails with 429 if it ends after `deadline`.
    pub fn write_wait(&self, user: &Requester, deadline: Instant) -> Result<Duration, ServiceError> {
        self.produces.left(self.host.instant(), &user.principal, deadline)
    }

    /// Runs `job` on a thread of low priority, in the order of the calls.
    pub(crate) async fn work<T: Send + 'static>(
        &self,
        user: &Requester,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        // The pool's queue has room, since each job holds a permit.
        let idle = Arc::clone(&self.idle).acquire_owned().await;
        let host = Arc::clone(&self.host);
        let job = move || {
            let _idle = idle;
            let began = host.instant();
            (job(), host.instant().since(began))
        };
        let (result, time) = self.host.work(Pool::Records, job).await?;
        self.worked(user, time);
        Ok(result)
    }

    /// Counts fetched bytes, and returns the moment of the reader's next fetch.
    pub(crate) fn pace(&self, now: Instant, bytes: usize) -> Instant {
        let mut paced = self.paced.lock();
        *paced = (*paced).max(now).after(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND));
        now.after(paced.since(now).saturating_sub(BURST))
    }
}

impl ThrottleDeadlines {
    /// Makes `user` wait for `wait`.
    pub(crate) fn add(&self, now: Instant, user: &Principal, wait: Duration) {
        let user = &user.without_groups();
        let mut mutes = self.0.lock();
        mutes.retain(|_, until| *until > now);
        let until = mutes.entry(user.clone()).or_insert(now);
        *until = (*until).max(now.after(wait));
    }

    /// Returns how long `user` must still wait. Fails with 429 if that ends after `deadline`.
    pub(crate) fn left(&self, now: Instant, user: &Principal, deadline: Instant) -> Result<Duration, ServiceError> {
        let user = &user.without_groups();
        let wait = self.0.lock().get(user).map_or(Duration::ZERO, |until| until.since(now));
        if wait > deadline.since(now) {
            let message = format!("the user's quota is exceeded; try again in {} s", wait.as_secs() + 1);
            return Err(ServiceError::new(StatusCode::TOO_MANY_REQUESTS, "THROTTLING_QUOTA_EXCEEDED", message));
        }
        Ok(wait)
    }
}

#[cfg(test)]
mod tests {
    use millrace_pools::Owner;

    use super::*;

    #[test]
    fn large_answers_of_two_users_leave_room_for_a_third() {
        let pool = millrace_pools::Pool::new(Kind::Searches, 4 << 20);
        let begin = |user: &str| grant(&pool.account(&Owner::User(user.into())), 1 << 20).unwrap();
        let mut red = begin("red");
        grow_to(&mut red, 6 << 20).unwrap();
        let mut blue = begin("blue");
        assert!(grow_to(&mut blue, 6 << 20).is_err());
        assert!(begin("green").amount() >= LEAST_BYTES);
    }
}
