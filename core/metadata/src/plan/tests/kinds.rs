//! Tests of the changes that a kind of topic refuses.

use super::create_partitions::{grow, to};
use super::tiering::{at_level, set};
use super::*;
use crate::membership::FEATURE_LEVEL;

const KEYS: &str = "conditional.append.enable=true";
const STORE: &str = "conditional.append.enable=true cleanup.policy=compact";
const OFFSETS: &str = "conditional.append.enable=true conditional.append.max.bytes=0";
const TIER: &str = "remote.storage.enable=true";

fn with(pairs: &str) -> Cluster {
    let mut cluster = at_level(FEATURE_LEVEL, &[("remote.store.url", "s3://bucket")]);
    set(&mut cluster, "t", pairs).unwrap();
    cluster
}

#[test]
fn a_topic_with_conditions_on_keys_gets_no_more_partitions() {
    for (kind, is_allowed) in [(KEYS, false), (STORE, false), (OFFSETS, true), (TIER, true)] {
        assert_eq!(grow(&mut with(kind), vec![to("t", 2)])[0].is_ok(), is_allowed, "{kind}");
    }
}

#[test]
fn a_change_of_settings_ends_conditions_on_keys_only_if_it_says_so() {
    for (kind, change, is_allowed) in [
        (STORE, "cleanup.policy=delete", false),
        (STORE, "cleanup.policy=compact,delete", true),
        (STORE, TIER, true),
        (KEYS, TIER, false),
        (KEYS, "cleanup.policy=compact", true),
        (OFFSETS, TIER, true),
    ] {
        assert_eq!(set(&mut with(kind), "t", change).is_ok(), is_allowed, "{kind}: {change}");
        assert_eq!(set(&mut with(kind), "t", &format!("{change} conditional.append.max.bytes=0")), Ok(()));
    }
}
