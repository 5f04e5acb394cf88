//! The options of `--noise`: the clusters and clients of `--degraded`, with short disturbances in place of a fault.
//!
//! Five times a minute, for up to 2 s, a process stalls, a disk is frozen, or links of a broker carry nothing. One in
//! five disturbances hits a second broker too. The links between clients and brokers stay intact.

use millrace_support::SeededRng;

use super::{DegradedOptions, FaultOptions, Lasting, Load, Options, TopicKind};

/// What happens once in a run, beside the short disturbances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Noise {
    /// Nothing else.
    Plain,
    /// All brokers and clients sleep for so many minutes. Only their wall clocks show it.
    Sleep(i64),
    /// All brokers are paused for so many seconds. Their clocks and the clients go on.
    Pause(u64),
    /// One broker stalls for so many milliseconds, right after it has taken a record with `acks=1`. That is no longer
    /// harmless, and ends the short disturbances.
    LongStall(u64),
}

impl Options {
    pub(super) fn draw_noise(&mut self, rng: &mut SeededRng) {
        let noise = match rng.below(8) {
            0..=2 => Noise::Plain,
            3 | 4 => Noise::Sleep(rng.pick(&[1, 90, 480])),
            5 => Noise::Pause(rng.pick(&[3, 12, 40])),
            _ => Noise::LongStall(rng.pick(&[2_950, 3_050, 3_200, 6_000])),
        };
        let load = match noise {
            Noise::Plain => rng.pick(&[Load::Group, Load::Transactions, Load::Queue, Load::Locks]),
            // Transactions and leases rightly expire in the others.
            _ => rng.pick(&[Load::Records, Load::Group]),
        };
        self.faults = FaultOptions::none();
        let own = DegradedOptions { fault: Lasting::Noise(noise), at: 0, dead: None, load, awaits_return: false };
        self.set_up_degraded(rng, own);
        self.clients[1] = 1;
        self.cluster.witness_any = true;
        for topic in self.topics.iter_mut().filter(|topic| topic.kind == TopicKind::Plain) {
            topic.replicas = rng.pick(&[2, 3, 3, 3]);
            topic.min_in_sync = rng.between(1, topic.replicas as u64);
            topic.flush_messages = rng.pick(&[1, 1_000]);
            topic.retention = None;
        }
    }

    /// The noise of the run, if it has one.
    #[must_use]
    pub fn noise(&self) -> Option<Noise> {
        if let Lasting::Noise(noise) = self.degraded?.fault { Some(noise) } else { None }
    }
}
