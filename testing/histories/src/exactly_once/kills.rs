//! Kills the processes of `exactly-once` at random moments.

use millrace_driver::clock::{now_ns, since, unix_ms};
use millrace_driver::error::BenchError;
use millrace_driver::stage::Killable;
use millrace_driver::tally::Outcome;
use millrace_types::Random;

use super::copiers::Copiers;
use super::options::ExactlyOnce;
use super::progress::POLL;

/// Kills copiers, and brokers if allowed, at random moments until the time `until`.
pub(super) fn disturb(
    options: &ExactlyOnce,
    until: u64,
    copiers: &mut Copiers,
    mut brokers: Option<&mut dyn Killable>,
) -> Result<Outcome, BenchError> {
    let mut random = Random::new(unix_ms().unsigned_abs());
    let mut copier_kills = 0u32;
    let mut broker_kills = 0u32;
    loop {
        let begun = now_ns();
        let pause = options.kill_every / 2 + random.delay_below(options.kill_every);
        while since(begun) < pause && now_ns() < until {
            copiers.revive()?;
            std::thread::sleep(POLL.min(pause));
        }
        if now_ns() >= until {
            break;
        }
        if let Some(brokers) = brokers.as_deref_mut().filter(|_| broker_kills < copier_kills) {
            let ids = brokers.ids();
            let id = ids.get(random.below(ids.len())).copied().unwrap_or(1);
            brokers.crash(id, random.delay_below(options.kill_every))?;
            broker_kills += 1;
        } else {
            copiers.replace(random.below(options.copiers as usize), random.below(4) == 0)?;
            copier_kills += 1;
        }
    }
    let mut outcome = Outcome::default();
    outcome.higher_is_better("copiers killed or fenced", f64::from(copier_kills));
    outcome.higher_is_better("brokers killed", f64::from(broker_kills));
    Ok(outcome)
}
