//! The mutations of damaged journals. They take effect only in runs with `--journals`.

use millrace_node::mutation::Mutation as Node;
use millrace_storage::mutation::Mutation as Storage;

use super::Catcher::{self, Simulator, Test};

const REPAIR: Catcher = Test("storage/src/repair/tests.rs: broken_rules_of_a_repair_are_noticed");

pub(super) const STORAGE: &[(Storage, Catcher)] = &[
    (Storage::IgnoreJournalEnd, Simulator),
    (Storage::TrustStaleEpochs, Simulator),
    (
        Storage::SingleStartSnapshot,
        Test("storage/src/log/tests/deletion.rs: a_missing_copy_of_the_snapshot_is_noticed"),
    ),
    (Storage::RepairWithoutOriginals, REPAIR),
    (Storage::RepairWithoutMarkers, REPAIR),
];

pub(super) const NODE: &[(Node, Catcher)] = &[
    (Node::DeleteUnknownTopic, Simulator),
    (Node::SalvageAsIntact, Test("core/node/src/journals/tests.rs: a_broken_rule_of_damaged_journals_is_noticed")),
];
