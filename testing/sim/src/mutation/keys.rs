//! The mutations of conditional appends, keys and leases. They take effect only in runs with `--keys`.

use millrace_replica::mutation::Mutation as Replica;

use super::Catcher::{self, Simulator, Test};

const BESIDE: Catcher = Test("core/replica/src/tests/conditional.rs");

pub(super) const REPLICA: &[(Replica, Catcher)] = &[
    (Replica::CheckBeforeDuplicates, Simulator),
    (Replica::AnswerUncommitted, Simulator),
    (Replica::AnswerUnconfirmed, Simulator),
    (Replica::AcknowledgeConditionAlone, BESIDE),
    (Replica::CheckBeforeLoaded, Simulator),
    (Replica::IndexAborted, BESIDE),
    (Replica::KeepTruncatedKeys, Simulator),
    (Replica::IndexAcrossRemovals, BESIDE),
    (Replica::KeepLeaseAfterElection, Simulator),
    (Replica::ExpireEarly, Simulator),
    (Replica::RenewWithNewToken, Simulator),
    (Replica::IgnoreFence, Simulator),
    (Replica::LimitKeysOfHistory, BESIDE),
    (Replica::RemoveKeysInSilence, BESIDE),
    (Replica::KeepRemovalsSecret, BESIDE),
    (Replica::RemoveHeldLocks, BESIDE),
    (Replica::LoseTokensInSecret, BESIDE),
    (Replica::RepeatLostOffsets, BESIDE),
];
