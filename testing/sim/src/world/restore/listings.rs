//! Listings that succeed, but lack objects.

use millrace_support::SeededRng;
use millrace_tier::{MemoryStore, Outcome, Request, Response};

use crate::world::{Phase, World};

/// The most objects that a listing lags behind.
const MOST_LAG: u64 = 30;

#[derive(Debug)]
pub(in crate::world) struct Listings {
    pub(super) rng: SeededRng,
    /// The paths, in the order in which they came into the store.
    created: Vec<String>,
    has_lied: bool,
}

impl Default for Listings {
    fn default() -> Self {
        Self { rng: SeededRng::new(0), created: Vec::new(), has_lied: false }
    }
}

impl Listings {
    /// Carries out `request`. With the chance `percent`, a listing lacks the newest objects, or ends early.
    pub(in crate::world) fn call(&mut self, store: &mut MemoryStore, request: &Request, percent: u64) -> Outcome {
        match request {
            Request::Put(path, _) if !store.objects.contains_key(path) => self.created.push(path.clone()),
            Request::List { .. } if percent > 0 && self.rng.chance(percent) => {
                let right = store.call(request);
                let wrong = self.lie(store, request);
                self.has_lied |= right != wrong;
                return wrong;
            }
            _ => {}
        }
        store.call(request)
    }

    fn lie(&mut self, store: &mut MemoryStore, request: &Request) -> Outcome {
        let lag = if self.rng.chance(50) { self.rng.between(1, MOST_LAG) as usize } else { 0 };
        let hidden = self.created.iter().rev().take(lag);
        let hidden: Vec<_> = hidden.filter_map(|path| store.objects.remove_entry(path)).collect();
        let mut outcome = store.call(request);
        store.objects.extend(hidden);
        if let (0, Ok(Response::Page { objects, has_more })) = (lag, &mut outcome) {
            objects.truncate(self.rng.below(objects.len() as u64) as usize);
            *has_more = false;
        }
        outcome
    }

    /// Whether a listing was wrong since the last call.
    pub(in crate::world) fn take_lie(&mut self) -> bool {
        std::mem::take(&mut self.has_lied)
    }
}

impl World {
    /// The percentage of listings that are wrong now.
    pub(in crate::world) fn listing_faults(&self) -> u64 {
        self.options.restore.filter(|_| self.phase == Phase::Safety).map_or(0, |own| own.listing_percent)
    }
}
