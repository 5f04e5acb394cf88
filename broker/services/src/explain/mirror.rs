//! Explains why a mirror is behind its source, or has stopped.

use std::time::Duration;

use indicatif::{DecimalBytes, HumanCount, HumanDuration};

use super::findings::{Findings, Health, records};
use crate::mirrors::{MirrorFacts, MirrorState};

pub(super) fn explain(findings: &mut Findings<'_>, mirror: &MirrorFacts) {
    let progress = &mirror.progress;
    let lag = if progress.unknown > 0 { "an unknown number of records".to_owned() } else { records(progress.lag) };
    let fact = match progress.state {
        MirrorState::Promoted | MirrorState::Unknown => return,
        MirrorState::Promoting => {
            findings.wait(Health::Unwritable, "a majority of its voters to store the cut");
            "Its promotion is ordered.".to_owned()
        }
        MirrorState::Unlinked => "It is a read-only mirror, without a link to its source.".to_owned(),
        MirrorState::Following => format!("It is a read-only mirror, {lag} behind its source."),
        MirrorState::Copying => {
            if mirror.cause.is_some() {
                delay(findings, mirror);
            }
            format!("It is a read-only mirror in its first copy, and lacks {lag}.")
        }
        MirrorState::Behind => {
            findings.say(format!("The mirror is {} and {lag} behind its source.", time(progress.lag_seconds)));
            return delay(findings, mirror);
        }
        MirrorState::Stopped => {
            findings.wait(Health::Stopped, "a promotion or a new copy");
            findings.advise("`millrace adopt promote TOPIC --accept-loss` keeps the records that are here.".to_owned());
            findings.advise("`millrace adopt recopy TOPIC` replaces them by those of the source.".to_owned());
            format!("The mirror has stopped, and stays readable: {}.", mirror.cause.as_deref().unwrap_or_default())
        }
    };
    findings.mention(fact);
}

fn delay(findings: &mut Findings<'_>, MirrorFacts { progress, cause, bytes_per_second }: &MirrorFacts) {
    if let Some(error) = cause {
        findings.say(format!("The last attempt to copy has failed: {error}."));
        findings.advise("Remove that cause. The leader tries again by itself, and rereads its credentials.".to_owned());
        return findings.wait(Health::Slow, "its link to work again");
    }
    let copied = HumanCount(progress.copied_per_second);
    let added = HumanCount(progress.added_per_second);
    let outlook =
        progress.seconds_left.map_or_else(|| "does not catch up".to_owned(), |left| format!("needs {}", time(left)));
    findings.say(format!("It copies {copied} records a second, and the source adds {added}, so it {outlook}."));
    findings.advise(match bytes_per_second {
        Some(limit) => format!("Raise adopt.bytes.per.second, which limits each broker to {}/s.", DecimalBytes(*limit)),
        None => "Check the network to the source, the quota of the link's user there, and the disks here.".to_owned(),
    });
    findings.wait(Health::Slow, "records from its source");
}

fn time(seconds: u64) -> HumanDuration {
    HumanDuration(Duration::from_secs(seconds))
}
