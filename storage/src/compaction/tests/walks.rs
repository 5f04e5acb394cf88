//! Random walks: appends, transactions, elections, crashes and passes in any order.

use std::collections::BTreeSet;

use millrace_protocol::Codec;
use millrace_types::Random;
use millrace_types::TransactionOutcome::{Abort, Commit};

use super::rig::{By, DELAY, Rig};
use crate::disk::CrashKind;

fn write(rig: &mut Rig, random: &mut Random) {
    let mut record = |_| match (random.below(6), random.below(30)) {
        (_, 0) => "=keyless".to_owned(),
        (key, 1..=6) => format!("k{key}"),
        (key, value) => format!("k{key}={value}"),
    };
    let records: Vec<String> = (0..3).map(&mut record).collect();
    let records = records[..=random.below(3)].join(" ");
    rig.codec = [Codec::None, Codec::None, Codec::Snappy][random.below(3)];
    let producer = [7, 8][random.below(2)];
    match random.below(8) {
        0..=2 => rig.append(By::Anonymous, &records),
        3 => rig.append(By::Idempotent(5), &records),
        4 | 5 => rig.append(By::Transactional(producer), &records),
        _ => rig.end_transaction(producer, [Commit, Commit, Abort][random.below(3)]),
    }
}

/// A new leader truncates the records above the high watermark.
fn elect(rig: &mut Rig) {
    let to = rig.log.view().high_watermark();
    let truncation = rig.log.truncate_to(to).unwrap();
    rig.log.apply_truncation(truncation).unwrap();
    let kept = rig.headers().take_while(|header| header.base_offset < to).count();
    rig.history.truncate(kept);
    rig.epoch += 1;
}

fn disturb(rig: &mut Rig, random: &mut Random) {
    match random.below(20) {
        0..=11 => write(rig, random),
        12..=15 => rig.log.view().set_high_watermark(rig.log.log_end()),
        16 => elect(rig),
        17 => rig.roll(),
        _ => rig.wall += [DELAY, DELAY, 60 * DELAY][random.below(3)],
    }
    rig.flush();
}

fn walk(seed: u64) {
    let mut rig = Rig::new(seed);
    let mut random = Random::new(seed);
    rig.configure(|_, compaction| compaction.map_bytes = [96, 1 << 20][random.below(2)]);
    for _ in 0..12 {
        for _ in 0..10 {
            disturb(&mut rig, &mut random);
        }
        rig.pass_with(|rig| {
            for _ in 0..random.below(4) / 3 {
                disturb(rig, &mut random);
            }
        });
        rig.check();
        match random.below(4) {
            0 => rig = rig.crashed([CrashKind::Power, CrashKind::Process][random.below(2)]),
            1 => rig.copied().check(),
            _ => {}
        }
    }
    // Once nothing is open and all delays are over, each key has at most one record.
    for producer in [7, 8] {
        rig.end_transaction(producer, Commit);
    }
    rig.segment("end=1");
    rig.configure(|_, compaction| {
        compaction.map_bytes = 1 << 20;
        compaction.min_dirty_ratio = 0.0;
    });
    for _ in 0..3 {
        rig.wall += 200 * DELAY;
        rig.pass();
    }
    rig.check();
    let shape = rig.shape();
    let seen = rig.consume();
    let keys: BTreeSet<_> =
        seen.iter().filter(|record| record.3.is_some()).filter_map(|record| record.2.clone()).collect();
    assert!(keys.len() == seen.len() && !shape.contains("header") && !rig.is_due(), "{shape}");
}

/// `MILLRACE_COMPACTION_WALKS` sets the number of walks.
#[test]
fn every_key_keeps_its_last_committed_value() {
    let walks = std::env::var("MILLRACE_COMPACTION_WALKS").map_or(12, |walks| walks.parse().unwrap());
    for seed in 0..walks {
        println!("seed {seed}");
        walk(seed);
    }
}
