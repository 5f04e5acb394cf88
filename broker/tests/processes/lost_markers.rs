//! Tests partitions that acknowledge from the page cache, and lose the markers of transactions as in a power failure.

use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::messages::DescribeTransactionsRequest;
use tempfile::tempdir;

use crate::common::numbers::{PARTITIONS, TOPIC, runtime};
use crate::common::transactions::Writer;
use crate::common::{Broker, lasting_address, text, until};

const SETTINGS: &[&str] = &["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=2"];
const NAMES: [&str; 2] = ["old", "new"];

/// Returns the segment of each partition of the only topic that has this many, with its bytes.
fn segments(root: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let logs = fs::read_dir(root.join("topics")).expect("listed").map(|entry| entry.expect("an entry").file_name());
    let last = format!("-{}", PARTITIONS - 1);
    let id = logs.filter_map(|name| Some(name.to_str()?.strip_suffix(&last)?.to_owned())).min().expect("a log");
    let paths = (0..PARTITIONS).map(|number| root.join(format!("topics/{id}-{number}/{:020}.log", 0)));
    paths.map(|path| (path.clone(), fs::read(path).expect("read"))).collect()
}

/// Waits until no coordinator would send a marker again.
fn await_completion(broker: &Broker) {
    let request =
        DescribeTransactionsRequest::default().with_transactional_ids(NAMES.map(|id| text(id).into()).to_vec());
    until("the transactions are complete", || {
        let states = broker.connect().call(&request, 0).transaction_states;
        states.iter().all(|one| one.transaction_state.starts_with("Complete")).then_some(())
    });
}

/// Each producer's next transaction has the opposite outcome, and the producers use different flows.
#[test]
fn a_lost_marker_returns_with_its_outcome() {
    let root = tempdir().expect("a directory");
    let address = lasting_address();
    let mut broker = Broker::start_at(&address, root.path(), SETTINGS);
    assert_eq!(broker.connect().create_topic(TOPIC, PARTITIONS, &[("flush.messages", "1000000")]), 0);
    runtime().block_on(async {
        let [old, new] = NAMES.map(|name| Writer::connect(&address, name, name == "old"));
        let (mut old, mut new) = tokio::join!(old, new);
        for commits in [true, false] {
            tokio::join!(old.write(), new.write());
            let without_markers = segments(root.path());
            for writer in [&mut old, &mut new] {
                if commits { writer.commit().await } else { writer.abort().await }
            }
            await_completion(&broker);
            broker.kill();
            without_markers.iter().for_each(|(path, bytes)| fs::write(path, bytes).expect("written"));
            broker = Broker::start_at(&address, root.path(), SETTINGS);
            for writer in [&mut old, &mut new] {
                writer.write().await;
                if commits { writer.abort().await } else { writer.commit().await }
            }
            broker.logged("restored a lost transaction marker");
        }
        tokio::join!(old.check(&address), new.check(&address));
        assert!(broker.metric("millrace_hanging_transactions_aborted_total") < 1.0);
    });
}
