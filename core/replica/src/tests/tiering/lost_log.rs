//! A log that begins again although the store has its records.

use millrace_storage::CrashKind;

use super::stage::{Stage, config, settings};
use crate::tests::forcing::{broker, force, wait_out};

#[test]
fn the_loss_of_all_records_is_reported_until_their_objects_are_deleted() {
    for kept in [0, 5] {
        let mut stage = Stage::new(config(settings()));
        stage.write("kept", kept);
        let survivor = stage.leader();
        let reported = |stage: &Stage| stage.cluster.view(survivor).tier_status().unwrap().has_lost_log;
        stage.cluster.isolate(survivor, false);
        stage.settle();
        stage.write("lost", 5);
        for step in 1..3 {
            stage.cluster.crash((survivor + step) % 3, CrashKind::Power);
        }
        wait_out(&mut stage.cluster);
        let me = broker(&stage.cluster, survivor);
        let before = stage.store.objects.clone();
        force(&mut stage.cluster, survivor, &[me]).expect("forced");
        stage.settle();
        stage.write("new", 10);
        assert_eq!(reported(&stage), Some(kept == 0));
        if kept == 0 {
            stage.store.objects.retain(|path, _| !before.contains_key(path));
            stage.settle();
            assert_eq!(reported(&stage), Some(false));
        }
    }
}
