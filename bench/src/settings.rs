//! Words the settings that were in effect during runs, and the ways in which two clusters differ.

use std::collections::BTreeSet;

use millrace_driver::raw::settings::{BROKER_UNKNOWN, NOT_TOLD, OF_BROKER, QUOTAS, Settings, UNKNOWN};

use crate::run::RunResult;

const FLUSH: &str = "flush.messages";

/// The settings that decide most of the speed. The JSON and the page have the others too.
const MAIN: [&str; 9] =
    ["brokers", "partitions", "replicas", "min.insync.replicas", FLUSH, "compression.type", "TLS", "login", UNKNOWN];

/// Returns the main settings as one line.
pub(crate) fn summary(settings: &Settings) -> String {
    let known = MAIN.iter().filter_map(|name| Some(format!("{name} {}", explained(name, settings.get(*name)?))));
    known.collect::<Vec<_>>().join(", ")
}

fn explained(name: &str, value: &str) -> String {
    match (name, value) {
        // The cluster tells only its setting. The brokers of `millrace dev` ignore it.
        (FLUSH, "1") => "1 (asks for a flush before the answer)".to_owned(),
        (FLUSH, _) => format!("{value} (acknowledges before the flush)"),
        (_, "") => "empty".to_owned(),
        _ => value.to_owned(),
    }
}

/// Returns a line for each setting that has differed between two clusters, the main ones first. `runs` alternate
/// between the clusters.
///
/// Each product has keys of its own. They are named in one line, since their values cannot be compared.
pub(crate) fn differences(runs: &[RunResult]) -> Vec<String> {
    let mut lines = Vec::new();
    for [a, b] in runs.as_chunks().0 {
        let others = a.settings.keys().map(String::as_str).filter(|name| !MAIN.contains(name));
        for name in MAIN.into_iter().chain(others) {
            if let (Some(of_a), Some(of_b)) = (a.settings.get(name), b.settings.get(name))
                && of_a != of_b
            {
                let [of_a, of_b] = [of_a, of_b].map(|value| explained(name, value));
                lines.push(format!("{name}: {} has {of_a}, {} has {of_b}", a.label, b.label));
            }
        }
        for (own, other) in [(a, b), (b, a)] {
            lines.extend(own_keys(own, other));
            lines.extend(of_cluster(own, other));
        }
    }
    let mut seen = BTreeSet::new();
    lines.retain(|line| seen.insert(line.clone()));
    lines
}

fn own_keys(own: &RunResult, other: &RunResult) -> Option<String> {
    if own.settings.contains_key(UNKNOWN) {
        return Some(format!("{} does not tell its topic configuration, so its flushing may differ too", own.label));
    }
    let of_topic = own.settings.keys().filter(|it| !it.starts_with(OF_BROKER) && *it != BROKER_UNKNOWN);
    let keys: Vec<&str> = of_topic.map(String::as_str).filter(|it| !other.settings.contains_key(*it)).collect();
    let is_told = !keys.is_empty() && !other.settings.contains_key(UNKNOWN);
    is_told.then(|| format!("only {} has the keys {}", own.label, keys.join(", ")))
}

/// Names what `own` does not tell, and the keys that only its broker sets.
fn of_cluster(own: &RunResult, other: &RunResult) -> Vec<String> {
    let untold =
        [BROKER_UNKNOWN, QUOTAS].into_iter().filter(|name| own.settings.get(*name).is_some_and(|it| it == NOT_TOLD));
    let mut lines: Vec<String> = untold.map(|name| format!("{} does not tell its {name}", own.label)).collect();
    if !other.settings.contains_key(BROKER_UNKNOWN) {
        let set =
            own.settings.iter().filter(|(name, _)| name.starts_with(OF_BROKER) && !other.settings.contains_key(*name));
        lines.extend(
            set.map(|(name, value)| format!("{name}: {} has {value}, {} does not set it", own.label, other.label)),
        );
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::sample;

    fn run(label: &str, settings: &[(&str, &str)]) -> RunResult {
        let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        RunResult { label: label.to_owned(), settings, ..sample(1.0) }
    }

    #[test]
    fn quotas_and_the_keys_of_brokers_are_compared_too() {
        let a = run("A", &[(QUOTAS, "none"), ("broker's a.b", "1")]);
        let b = run("B", &[(QUOTAS, "client-id * producer_byte_rate=9")]);
        let expected =
            ["quotas: A has none, B has client-id * producer_byte_rate=9", "broker's a.b: A has 1, B does not set it"];
        assert_eq!(differences(&[a, b]), expected);
        let silent = run("A", &[(QUOTAS, NOT_TOLD)]);
        assert_eq!(differences(&[silent.clone(), silent]), ["A does not tell its quotas"]);
    }

    #[test]
    fn each_difference_is_named_once_and_an_unknown_setting_is_never_equal() {
        let a = run("A", &[("a.b", "1"), (FLUSH, "9"), ("brokers", "3")]);
        let b = run("B", &[("a.b", "2"), (FLUSH, "1"), ("brokers", "3"), ("own.key", "x")]);
        let expected = [
            "flush.messages: A has 9 (acknowledges before the flush), B has 1 (asks for a flush before the answer)",
            "a.b: A has 1, B has 2",
            "only B has the keys own.key",
        ];
        assert_eq!(differences(&[a.clone(), b.clone(), a.clone(), b]), expected);
        assert_eq!(differences(&[a.clone(), a.clone()]), [""; 0]);
        let lines = differences(&[a, run("B", &[(UNKNOWN, "unknown")])]);
        assert!(matches!(&lines[..], [line] if line.starts_with("B does not tell")), "{lines:?}");
    }
}
