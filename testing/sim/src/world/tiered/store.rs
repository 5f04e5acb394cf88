//! The simulated store and its faults.
//!
//! A call takes effect at one moment between its beginning and its answer. It does so even if its broker has crashed,
//! and also while that broker is cut off from the others.

use millrace_tier::{Call, Failure, Lane, Outcome, Request, Response, StoreError};

use crate::broker::{Event, Happening};
use crate::coverage::Case;
use crate::queue::Micros;
use crate::world::machine::Duty;
use crate::world::{Phase, World};

/// The longest time for which a call is held back, or the store is down.
const LONGEST: Micros = 800_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The call reaches the store late.
    SlowCall,
    /// The answer reaches the broker late.
    SlowAnswer,
    FailsBefore,
    FailsAfter,
    /// The call fails, and takes effect later.
    LandsLate,
    /// The call succeeds, and takes effect again later.
    LandsTwice,
    /// One bit of a download is wrong.
    FlipsBit,
    /// All calls fail for a while.
    GoesDown,
}

impl World {
    /// Sends the `call` of the `process` on machine `at` to the store.
    pub(in crate::world) fn call_store(&mut self, at: usize, process: u64, call: Call) {
        let Some(own) = self.options.tiered else {
            return self.history.violated("stored", format!("a broker without a store calls it: {call:?}"));
        };
        // The server holds the changes of a broker that others refuse (B16), and is tested with real processes.
        if self.brokers[at].duty == Duty::Intruder && matches!(call.request, Request::Put(..) | Request::Delete(_)) {
            return;
        }
        self.check_writer(&call.request);
        let delay = self.tiering.rng.between(1, own.delay) + self.depose(at, &call.request);
        self.after(delay, Happening::StoreCall(process, call));
    }

    fn draw_store_fault(&mut self, percent: u64) -> Option<Fault> {
        use Fault::{FailsAfter, FailsBefore, FlipsBit, GoesDown, LandsLate, LandsTwice, SlowAnswer, SlowCall};
        let is_down = self.micros() < self.tiering.down_until;
        let rng = &mut self.tiering.rng;
        (self.phase == Phase::Safety && (is_down || rng.chance(percent))).then(|| match is_down {
            true => FailsBefore,
            false if rng.chance(4) => GoesDown,
            false => rng.pick(&[SlowCall, SlowAnswer, FailsBefore, FailsAfter, LandsLate, LandsTwice, FlipsBit]),
        })
    }

    /// Handles a `call` of `process` that has reached the store.
    pub(in crate::world) fn serve_call(&mut self, process: u64, call: Call) {
        let Some(own) = self.options.tiered else { return };
        let now = self.micros();
        let fault = self.draw_store_fault(own.fault_percent);
        self.trace.line(now, format_args!("store {call:?} of process {process}, fault {fault:?}"));
        self.history.coverage.count(Case::Fault, fault.is_some());
        let longest = self.tiering.rng.pick(&[LONGEST / 10, LONGEST]);
        let [long, mut delay] = [longest, own.delay].map(|most| self.tiering.rng.between(1, most));
        match fault {
            Some(Fault::SlowCall) => return self.after(long, Happening::StoreCall(process, call)),
            Some(Fault::SlowAnswer) => delay += long,
            Some(Fault::GoesDown) => self.tiering.down_until = now + long,
            Some(Fault::LandsLate | Fault::LandsTwice) => {
                self.tiering.late_until = self.tiering.late_until.max(now + long);
                self.after(long, Happening::LateCall(call.request.clone()));
            }
            _ => {}
        }
        let failed = || Err(StoreError { failure: Failure::Unavailable, cause: "the store fails".to_owned() });
        let mut outcome = match fault {
            Some(Fault::FailsBefore | Fault::LandsLate | Fault::GoesDown) => failed(),
            Some(Fault::FailsAfter) => self.land(&call.request).map_or_else(|_| failed(), |_| failed()),
            _ => self.land(&call.request),
        };
        if let Ok(Response::Bytes(bytes)) = &mut outcome {
            if fault == Some(Fault::FlipsBit) {
                let bit = self.tiering.rng.below(8 * bytes.len() as u64);
                *bytes =
                    bytes.iter().zip(0..).map(|(byte, at)| byte ^ (u8::from(at == bit / 8) << (bit % 8))).collect();
            }
            if call.lane == Lane::Read && matches!(call.request, Request::Get(_, Some(_))) {
                self.history.coverage.count(Case::RemoteRead, true);
                let counted = self.tiering.cached.entry(process).or_default().count(bytes, own.cache_bytes as u64);
                counted.unwrap_or_else(|text| self.history.violated("cached", format!("process {process}: {text}")));
            }
        }
        self.after(delay, Happening::Broker(process, Event::Stored(call, outcome)));
    }

    /// Carries out a `request` whose broker has already got an answer.
    pub(in crate::world) fn land_late(&mut self, request: &Request) {
        self.trace.line(self.micros(), format_args!("store {request} lands late"));
        let _nobody_waits = self.land(request);
    }

    fn land(&mut self, request: &Request) -> Outcome {
        let percent = self.listing_faults();
        let outcome = self.restore.listings.call(&mut self.tiering.store, request, percent);
        self.history.coverage.count(Case::WrongListing, self.restore.listings.take_lie());
        if let Request::Put(path, _) | Request::Delete(path) = request {
            self.watch_points(path)
                .unwrap_or_else(|text| self.history.violated("pinned", format!("{request}: {text}")));
            self.watch_store(path).unwrap_or_else(|text| self.history.violated("stored", format!("{request}: {text}")));
        }
        outcome
    }
}
