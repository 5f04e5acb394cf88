//! Charges the registry's memory to the owners of its subjects.
//!
//! Each broker recounts once a second if the registry or the metadata has changed. While the registry uses more than
//! three quarters of `schema.registry.max.bytes`, the leader of `_schemas` also recounts before each change, and
//! refuses the change if its owner has no room. The memory for ids of deleted schemas is charged to the broker itself.

use std::collections::BTreeMap;

use millrace_pools::{Charge, Kind, Owner, Pool};
use millrace_schemas::registry::{Code, Position, View};
use millrace_services::caller::Caller;
use parking_lot::Mutex;

use super::pages::max_bytes;
use super::refusal::Refusal;
use super::rights::owner;
use super::worker::Worker;

#[derive(Default)]
struct Charges {
    /// The extent of the registry and the epoch of the metadata at the last count.
    counted: Option<((Position, usize), u64)>,
    by_owner: BTreeMap<Owner, Charge>,
}

pub(super) fn pool(caller: &Caller) -> Pool {
    caller.node.pools.get(Kind::Schemas).sized(max_bytes(caller))
}

/// Brings the charges up to date. That visits all versions, so it uses neither of the registry's threads.
pub(super) async fn count(caller: &Caller, worker: Worker<'_>) -> Result<(), Refusal> {
    let broker = caller.as_broker();
    let view = worker.viewer();
    let job = move || {
        let mut charges = broker.state::<Mutex<Charges>>().lock();
        charges.update(&broker, &view());
    };
    Ok(caller.host.work(millrace_host::Pool::Blocking, job).await?)
}

impl Charges {
    fn update(&mut self, broker: &Caller, view: &View) {
        let image = broker.node.directory.image();
        let pool = pool(broker);
        let state = (view.extent(), image.epoch());
        if self.counted.replace(state) == Some(state) {
            return;
        }
        let sizes = view.sizes();
        let mut sums = BTreeMap::from([(Owner::Broker, view.extent().1.saturating_sub(sizes.values().sum()))]);
        sizes.into_iter().for_each(|(subject, size)| *sums.entry(owner(&image, subject)).or_default() += size);
        self.by_owner.retain(|owner, _| sums.contains_key(owner));
        for (owner, sum) in sums {
            self.by_owner.entry(owner).or_insert_with_key(|owner| pool.account(owner).charge(0)).set(sum);
        }
    }
}

/// Fails unless the owner of `subject` has room for `bytes`.
pub(super) async fn require_room(
    caller: &Caller,
    worker: Worker<'_>,
    subject: &str,
    bytes: usize,
) -> Result<(), Refusal> {
    let pool = pool(caller);
    let total = worker.run(|registry| registry.bytes()).await? + bytes;
    // Up to three quarters even a lone owner has room, so most changes need no count.
    let is_privileged = millrace_services::turns::owner(caller).is_privileged();
    if total <= if is_privileged { pool.size() } else { pool.size() / 4 * 3 } {
        return Ok(());
    }
    count(caller, worker).await?;
    let account = pool.account(&owner(&caller.node.directory.image(), subject));
    if bytes <= account.room() {
        return Ok(());
    }
    let remedy = "Delete schemas permanently, or raise schema.registry.max.bytes.";
    Err(Refusal::of(Code::NotPermitted, format!("The registry is full: {}. {remedy}", account.refuse())))
}
