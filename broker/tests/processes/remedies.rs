//! Runs the commands that Millrace suggests, through a shell, in the states that print them.
//!
//! `remedies/printed.txt` lists every such command and every cause of the health, each under the scene that runs it.
//! A scene fails if it leaves out one of its rows, and `remedies/list.rs` if the sources and the list differ.

mod adoption;
mod cluster;
mod directory;
mod hints;
mod list;
mod operator;
mod queues;
mod store;
mod upgrade;

use operator::Operator;

/// Makes a test of each scene, so that their waits overlap.
macro_rules! scenes {
    ($($module:ident :: $scene:ident,)*) => {
        const SCENES: &[&str] = &[$(stringify!($scene)),*];
        $(
            #[test]
            fn $scene() {
                let mut operator = Operator::new();
                $module::$scene(&mut operator);
                list::assert_done(stringify!($scene), &operator.done());
            }
        )*
    };
}

scenes! {
    hints::mistakes,
    hints::unwritable_topics,
    hints::logins,
    hints::certificates,
    queues::unfinished_jobs,
    queues::failed_jobs,
    queues::open_transactions,
    queues::topics_of_queues,
    queues::alerts,
    adoption::promotions,
    adoption::stopped_mirrors,
    adoption::retired_source,
    adoption::changed_links,
    adoption::clashing_schemas,
    cluster::placement,
    cluster::new_brokers,
    cluster::stuck_replicas,
    cluster::lost_brokers,
    cluster::lost_majority,
    cluster::lost_disks,
    directory::damaged_files,
    directory::corrupt_records,
    directory::stray_files,
    store::deletions,
    store::failing_store,
    store::lost_journals,
    store::lost_records,
    store::overwritten_records,
    store::unexplained_objects,
    upgrade::unfinalized,
    upgrade::lost_in_upgrade,
}
