//! The metrics of a broker's measurements, and of its verdict about itself.

use metrics::gauge;
use millrace_cluster::vitals::Symptom;
use millrace_node::FrontState;

super::rows! {
    DEGRADED = "millrace_broker_degraded", Gauge, Count, "cause",
        "1 while this broker works much worse than its peers. The cause is disk, link, clock or clients.";
    DRAINED = "millrace_broker_drained", Gauge, Count, "",
        "1 while this broker hands its leaderships over, because it is degraded or has only just recovered.";
    SYMPTOM = "millrace_broker_symptom_seconds", Gauge, Seconds, "cause",
        "A degraded broker's flush time, link delay, clock offset, or time of refusals. 0 for a complete failure.";
    DELETIONS_HELD = "millrace_deletions_held", Gauge, Count, "",
        "1 while this broker holds deletions by age back, because its clock is unconfirmed.";
    FLUSH = "millrace_disk_flush_seconds", Gauge, Seconds, "",
        "The shortest flush of the write-ahead log in the last 4 s. A flush that is under way counts with its age.";
    ROUND_TRIP = "millrace_peer_round_trip_seconds", Gauge, Seconds, "broker",
        "The last known round trip to another broker.";
}

/// Copies the current figures into the metrics.
pub fn sample(front: &FrontState) {
    let vitals = front.directory.vitals();
    let own = vitals.degraded().into_iter().find(|one| one.broker == front.settings.broker_id);
    for cause in Symptom::CAUSES {
        let symptom = own.filter(|own| !own.is_over && own.symptom.cause() == cause).map(|own| own.symptom);
        gauge!(DEGRADED, "cause" => cause).set(u8::from(symptom.is_some()));
        gauge!(SYMPTOM, "cause" => cause).set(symptom.map_or(0.0, millis) / 1_000.0);
    }
    gauge!(DRAINED).set(u8::from(own.is_some_and(|own| own.is_drained)));
    gauge!(DELETIONS_HELD).set(u8::from(front.directory.clock().last_hold().is_some()));
    gauge!(FLUSH).set(vitals.flush_time().as_secs_f64());
    for (broker, time) in vitals.round_trips() {
        gauge!(ROUND_TRIP, "broker" => broker.to_string()).set(time.as_secs_f64());
    }
}

fn millis(symptom: Symptom) -> f64 {
    match symptom {
        Symptom::Clock(ms) => ms as f64,
        Symptom::SlowLink(_, ms) | Symptom::SlowLinks(ms) | Symptom::SlowDisk(ms, _) | Symptom::RefusesClients(ms) => {
            f64::from(ms)
        }
        Symptom::ListenerLost | Symptom::CutLink(_) | Symptom::FailedDisk => 0.0,
    }
}
