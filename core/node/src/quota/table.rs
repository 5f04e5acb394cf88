//! A bounded table of meters, from which idle ones are removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_pools::{Account, Charge};
use millrace_types::Instant;
use parking_lot::Mutex;

use super::meter::{Meter, Window};

/// Meters by key. A connection keeps its meters between requests, so requests rarely take the lock of the table.
#[derive(Debug)]
pub(super) struct Table<K>(Mutex<BTreeMap<K, Entry>>);

#[derive(Debug, Default)]
struct Entry {
    meter: Arc<Mutex<Meter>>,
    _place: Option<Charge>,
}

impl<K: Ord> Table<K> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    pub(super) fn len(&self) -> usize {
        self.0.lock().len()
    }

    /// Returns the meter of `key`, and creates it if necessary. The caller must bound the number of such keys.
    pub(super) fn meter(&self, key: K) -> Arc<Mutex<Meter>> {
        Arc::clone(&self.0.lock().entry(key).or_default().meter)
    }

    /// Like [`Table::meter`], but returns `None` if the key is new and the table has `most` meters already.
    pub(super) fn meter_within(&self, key: K, most: usize) -> Option<Arc<Mutex<Meter>>> {
        let mut meters = self.0.lock();
        (meters.len() < most || meters.contains_key(&key)).then(|| Arc::clone(&meters.entry(key).or_default().meter))
    }

    /// Like [`Table::meter`], but a new key needs a place of `account`.
    #[mutation(UnboundedRates => Some(self.meter(key)))]
    pub(super) fn meter_of(&self, key: K, account: &Account) -> Option<Arc<Mutex<Meter>>> {
        let mut meters = self.0.lock();
        let _place = if meters.contains_key(&key) { None } else { Some(account.take(1).ok()?) };
        Some(Arc::clone(&meters.entry(key).or_insert_with(|| Entry { meter: Arc::default(), _place }).meter))
    }

    /// Removes the idle meters that no connection holds.
    pub(super) fn sweep(&self, window: Window, now: Instant) {
        self.0
            .lock()
            .retain(|_, Entry { meter, .. }| Arc::strong_count(meter) > 1 || !meter.lock().is_idle(window, now));
    }
}
