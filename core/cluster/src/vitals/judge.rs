//! Turns this broker's symptoms over time into its verdict (rules V5, V7).
//!
//! A symptom leads to a verdict after 2 s. A cut link and a wrong clock take 6 s: a blip can end a session, and the
//! clocks of machines that wake together differ for a moment. The figures of disks and links have lasted already.
//!
//! A symptom counts as ended after 3 s without it, or after 30 s if it has come back during the same verdict.
//!
//! With `broker.degraded.drain.enable=false`, no broker is drained. Brokers then still reach verdicts and adapt their
//! timers (V2). Leaders still remove the stragglers that they have timed themselves (V3), and the rules for cut links
//! still apply.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant};

use super::samples::millis;
use super::symptoms::Comparison;
use super::verdict::{Degradation, Symptom};

/// A sample with a symptom raises the score by its weight, and any other lowers it by the full weight.
const FULL_WEIGHT: u32 = 3;
/// The verdict begins at this score.
const DEGRADED_SCORE: u32 = 8 * FULL_WEIGHT;
const MAX_SCORE: u32 = 12 * FULL_WEIGHT;
/// A symptom that has come back ends only after this long without it.
const WAVERING: Duration = Duration::from_secs(30);
/// A verdict outlasts its symptom by this time, and by four times as much after each relapse.
const QUIET: Duration = Duration::from_secs(60);
const MAX_RELAPSES: u32 = 3;
/// A verdict within this time after the last one is a relapse.
const MEMORY: Duration = Duration::from_secs(3_600);
/// Links that turn slow so soon after another broker was drained for its links have got that broker's load.
const LOAD_ARRIVES: Duration = Duration::from_secs(35);
/// After an operator's `undrain`, the same cause does not drain the broker for this long.
const UNDRAINED: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
pub(super) struct Judge {
    compared_at: Instant,
    score: u32,
    pub(super) verdict: Option<Degradation>,
    /// The earliest end of the symptom, if it has come back during this verdict.
    wavers_until: Option<Instant>,
    quiet_since: Instant,
    relapses: u32,
    remembered_until: Instant,
    /// Another broker that is drained for slow links, and until when the same symptom here counts as its load.
    relieved: Option<(BrokerId, Instant)>,
    /// The cause of the drain that an operator has ended, and until when that holds.
    undrained: Option<(&'static str, Instant)>,
}

impl Judge {
    /// Takes one sample. `others` are the verdicts of the other brokers.
    pub(super) fn sample(&mut self, now: Instant, seen: &Comparison<'_>, others: &[Degradation], may_drain: bool) {
        // A broker that hears nobody learns nothing about itself, so its verdict stays for a while.
        if !seen.reports.is_empty() {
            let symptom = self.without_load(now, seen.symptom(), others);
            self.weigh(now, symptom, seen);
            self.compared_at = now;
        } else if self.compared_at.after(QUIET) <= now {
            *self = Self { undrained: self.undrained, ..Self::default() };
        }
        let quiet_until = self.quiet_until();
        if let Some(own) = &mut self.verdict {
            let seconds_to = |end: Instant| millis(end.since(now)).div_ceil(1_000);
            let undrained = self.undrained.filter(|(cause, until)| *cause == own.symptom.cause() && now < *until);
            own.undrained_seconds = undrained.map(|(_, until)| seconds_to(until));
            own.quiet_seconds = Some(seconds_to(quiet_until));
            let is_drained = may_drain && undrained.is_none() && is_first(own, others);
            if std::mem::replace(&mut own.is_drained, is_drained) != is_drained && is_drained {
                tracing::warn!("this broker hands its leaderships over, because it is degraded");
            }
        }
    }

    /// Ends the drain with the next sample. A present symptom keeps its verdict.
    #[mutation(DrainAgain => self.verdict = None)]
    pub(super) fn undrain(&mut self, now: Instant) {
        let Some(own) = self.verdict.filter(|own| own.is_drained) else { return };
        tracing::info!(cause = own.symptom.cause(), "an operator has ended the drain of this broker");
        self.undrained = Some((own.symptom.cause(), now.after(UNDRAINED)));
        self.relapses = 0;
    }

    fn quiet_until(&self) -> Instant {
        self.quiet_since.after(QUIET * 4_u32.pow(self.relapses))
    }

    /// Drops a symptom that has only moved here with the leaderships of the drained broker.
    fn without_load(&mut self, now: Instant, symptom: Option<Symptom>, others: &[Degradation]) -> Option<Symptom> {
        let is_delay = |symptom| matches!(symptom, Symptom::SlowLinks(_) | Symptom::SlowLink(..));
        let drained = others.iter().find(|other| other.is_drained);
        self.relieved.take_if(|(broker, _)| drained.is_none_or(|other| other.broker != *broker));
        if let Some(other) = drained.filter(|other| matches!(other.symptom, Symptom::SlowLinks(_)) && !other.is_over) {
            self.relieved.get_or_insert_with(|| (other.broker, now.after(LOAD_ARRIVES)));
        }
        match &mut self.relieved {
            Some((_, until)) if now < *until && symptom.is_some_and(is_delay) => {
                *until = now.after(LOAD_ARRIVES);
                None
            }
            _ => symptom,
        }
    }

    fn weigh(&mut self, now: Instant, symptom: Option<Symptom>, seen: &Comparison<'_>) {
        self.score = match symptom {
            Some(symptom) => MAX_SCORE.min(self.score + weight(symptom)),
            None => self.score.saturating_sub(FULL_WEIGHT),
        };
        if self.score >= DEGRADED_SCORE
            && let Some(symptom) = symptom
        {
            if self.verdict.is_none() {
                self.relapses = if now < self.remembered_until { MAX_RELAPSES.min(self.relapses + 1) } else { 0 };
            }
            if self.verdict.is_none_or(|own| own.is_over) {
                tracing::warn!(cause = symptom.cause(), "this broker is degraded: {symptom}");
            }
            let wavers = self.verdict.is_some_and(|own| own.is_over || self.wavers_until.is_some());
            self.wavers_until = wavers.then(|| now.after(WAVERING));
            let is_drained = self.verdict.is_some_and(|own| own.is_drained);
            let symptom = self.verdict.map_or(symptom, |own| widened(own.symptom, symptom));
            self.verdict = Some(Degradation::new(seen.me, symptom, is_drained));
        }
        let Some(own) = &mut self.verdict else { return };
        if !own.is_over || (own.symptom.is_of_link() && seen.has_slow_link()) {
            self.quiet_since = now;
        }
        own.is_over |= self.score == 0 && self.wavers_until <= Some(now);
        if self.quiet_until() <= now {
            tracing::info!("this broker is no longer degraded");
            self.verdict = None;
            self.remembered_until = now.after(MEMORY);
        }
    }
}

#[mutation(JudgeShortCut => FULL_WEIGHT)]
fn weight(symptom: Symptom) -> u32 {
    if matches!(symptom, Symptom::CutLink(_) | Symptom::Clock(_)) { 1 } else { FULL_WEIGHT }
}

/// Narrow links are slow in turn, since each one recovers as soon as its leaders stop waiting for it.
fn widened(earlier: Symptom, symptom: Symptom) -> Symptom {
    match (earlier, symptom) {
        (Symptom::SlowLinks(_), Symptom::SlowLink(_, delay)) => Symptom::SlowLinks(delay),
        (Symptom::SlowLink(one, _), Symptom::SlowLink(other, delay)) if one != other => Symptom::SlowLinks(delay),
        _ => symptom,
    }
}

#[mutation(DrainAll => true)]
fn is_first(own: &Degradation, others: &[Degradation]) -> bool {
    others.iter().all(|other| other.undrained_seconds.is_some() || other.rank() < own.rank())
}
