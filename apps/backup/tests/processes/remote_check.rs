//! Losses that only the restore points or the objects in the store can show.

use crate::common::site::{Site, TIERED, create};

const RARELY: &str = "remote.backup.interval.ms=1h";

#[test]
fn a_lost_folder_and_an_empty_log_with_objects_are_reported() {
    let site = Site::new();
    let broker = site.start("old", &[RARELY]);
    create(&broker, "t", 2, &[TIERED]);
    assert_eq!(broker.connect().produce("t", 0, &["x"]), Ok(0));
    site.ok(&broker, "backup create");
    broker.kill();
    let folder = site.files("old").into_iter().find(|path| path.join("0").exists()).expect("the topic's folder");
    std::fs::rename(folder.join("0"), folder.join("1")).expect("moved");

    let other = site.start("other", &[]);
    let found = site.ends(&other, "remote check ./store --no-probes", 5, "1 partition(s) cannot be restored");
    assert!(found.contains("point old/points/") && !found.contains("unknown"), "{found}");
    std::fs::write(&site.files("old/points")[0], "junk").expect("written");
    site.ends(&other, "remote clean ./store --yes", 5, "may need any object");

    site.start("old", &[RARELY]).logged("the partition is empty, but the remote store has records");
}

#[test]
fn the_dead_letters_of_tiered_jobs_are_tiered_and_a_deleted_topic_is_not_unknown() {
    let site = Site::new();
    let broker = site.start("old", &[RARELY]);
    create(&broker, "jobs", 1, &[TIERED]);
    site.ok(&broker, "queue create jobs");
    site.ends(&broker, "topic describe dlq.jobs", 0, TIERED.0);

    assert_eq!(broker.connect().produce("jobs", 0, &["x"]), Ok(0));
    site.ok(&broker, "backup create");
    site.ok(&broker, "topic alter jobs --config queue.guard.enable=false");
    site.ok(&broker, "topic delete jobs");
    site.ok(&broker, "backup create");
    let found = site.ends(&broker, "remote check ./store --no-probes", 0, "objects: 1 ");
    assert!(!found.contains("unknown"), "{found}");
}
