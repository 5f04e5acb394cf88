//! The JSON types for cluster operations (drain, decommission and so on), and for requests to begin one. The command
//! line uses the same types.

use millrace_cluster::{Directory, Progress};
use millrace_metadata::Image;
use millrace_metadata::membership::{self, Ended, OperationKind};
use millrace_types::BrokerId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The kind of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The broker leads no partition, until it restarts or the operation is cancelled.
    Drain,
    /// The broker gives up its replicas and is removed.
    Decommission,
    /// Another broker takes the broker's replicas, and the broker is removed.
    Replace,
    /// Replicas are spread evenly over the brokers.
    Rebalance,
    /// The cluster decommissions a lost broker by itself.
    Heal,
}

/// A request to begin an operation. If the same operation is already in progress, that one is returned instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewOperation {
    /// `drain`, `decommission`, `replace` or `rebalance`.
    pub kind: Kind,
    /// The broker to drain, decommission or replace.
    pub broker: Option<i32>,
    /// For `replace`: the broker that takes the replicas.
    pub with: Option<i32>,
    /// For `rebalance`: partitions with fewer replicas get this many.
    pub replicas: Option<u16>,
    /// For `decommission`: whether partitions may lose a replica if too few brokers remain.
    #[serde(default)]
    pub reduce_replicas: bool,
    /// The most bytes per second that the operation copies; by default `replica.catch.up.bytes.per.second`.
    pub bytes_per_second: Option<u64>,
    /// For `drain`: begin it although the broker may not stop now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Only show the moves that it would make. Loads change, so a later rebalance may choose others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl NewOperation {
    /// A request without options.
    pub const fn of(kind: Kind, broker: Option<i32>) -> Self {
        Self {
            kind,
            broker,
            with: None,
            replicas: None,
            reduce_replicas: false,
            bytes_per_second: None,
            force: false,
            dry_run: false,
        }
    }

    /// Validates the request, and converts it to the form that the metadata log stores.
    ///
    /// # Errors
    /// Names a field that is missing, out of range, or meaningless for the kind.
    pub fn aim(self) -> Result<OperationKind, &'static str> {
        let Self { kind, broker, with, replicas, reduce_replicas, bytes_per_second, force, .. } = self;
        let faults = [
            (with.is_some() && kind != Kind::Replace, "only `replace` takes `with`"),
            (replicas.is_some() && kind != Kind::Rebalance, "only `rebalance` takes `replicas`"),
            (reduce_replicas && kind != Kind::Decommission, "only `decommission` takes `reduce_replicas`"),
            (broker.is_some() && kind == Kind::Rebalance, "`rebalance` takes no `broker`"),
            (bytes_per_second.is_some() && kind == Kind::Drain, "`drain` copies nothing and takes no rate"),
            (force && kind != Kind::Drain, "only `drain` takes `force`"),
            (replicas == Some(0), "`replicas` must be at least 1"),
            (bytes_per_second == Some(0), "`bytes_per_second` must be at least 1"),
        ];
        if let Some((_, fault)) = faults.into_iter().find(|(is_fault, _)| *is_fault) {
            return Err(fault);
        }
        let broker = broker.map(BrokerId).ok_or("`broker` is missing");
        Ok(match kind {
            Kind::Drain => OperationKind::Drain { broker: broker? },
            Kind::Decommission => OperationKind::Decommission { broker: broker?, reduce_replicas },
            Kind::Replace => OperationKind::Replace { old: broker?, new: BrokerId(with.ok_or("`with` is missing")?) },
            Kind::Rebalance => OperationKind::Rebalance { replicas },
            Kind::Heal => return Err("only the cluster begins a `heal`; ask for `decommission` or `replace`"),
        })
    }
}

/// Whether an operation is in progress, or how it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum OperationState {
    /// It is in progress. A drain remains in this state until its broker restarts.
    Running,
    /// It reached its aim.
    Done,
    /// An operator cancelled it, or it was a `heal` and the lost broker came back.
    Cancelled,
}

impl From<Ended> for OperationState {
    fn from(ended: Ended) -> Self {
        match ended {
            Ended::Done => Self::Done,
            Ended::Cancelled => Self::Cancelled,
        }
    }
}

/// An operation that is in progress or has recently ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Operation {
    /// Identifies the operation. Numbers are never used twice.
    pub number: u64,
    /// The kind.
    pub kind: Kind,
    /// The broker that is drained or removed; `null` for `rebalance`.
    pub broker: Option<i32>,
    /// For `replace`: the broker that takes the replicas.
    pub with: Option<i32>,
    /// For `rebalance`: the least number of replicas that it gives each partition.
    pub replicas: Option<u16>,
    /// For `rebalance`: whether the cluster has begun it by itself, because of `auto.rebalance.enable`.
    #[serde(default)]
    pub automatic: bool,
    /// For `decommission`: whether partitions may lose a replica.
    pub reduce_replicas: bool,
    /// The most bytes per second that it copies; `null` for `replica.catch.up.bytes.per.second`.
    pub bytes_per_second: Option<u64>,
    /// Whether it is in progress.
    pub state: OperationState,
    /// The number of partition reassignments that the operation has completed.
    pub moved: u64,
    /// The latest progress report of the broker that executes the operation; `null` before the first report and after
    /// the operation has ended.
    pub progress: Option<OperationProgress>,
}

/// The progress of an operation, as its executor last reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationProgress {
    /// The broker that executes the operation.
    pub executor: i32,
    /// The partitions that must still move. For a drain: the partitions that the broker still leads although another
    /// replica could take over.
    pub partitions_left: u64,
    /// The bytes that must still be copied.
    pub bytes_left: u64,
    /// The bytes to copy in all. A broker that has started during the operation counts from then on.
    #[serde(default)]
    pub bytes_total: u64,
    /// The estimated time until the end; `null` while there is no rate to estimate from.
    pub seconds_left: Option<u64>,
    /// The cause, if the operation cannot advance.
    pub waits_for: Option<String>,
}

impl OperationProgress {
    fn of(directory: &Directory, number: u64) -> Option<Self> {
        let Progress { executor, partitions_left, bytes_left, time_left, waits_for } =
            directory.observed().progress(number)?;
        let seconds_left = time_left.map(|left| left.as_secs().saturating_add(u64::from(left.subsec_nanos() > 0)));
        let bytes_total = directory.observed().most_bytes_left(number).max(bytes_left);
        Some(Self { executor: executor.0, partitions_left, bytes_left, bytes_total, seconds_left, waits_for })
    }
}

impl Operation {
    fn new(logged: &membership::Operation, state: OperationState, progress: Option<OperationProgress>) -> Self {
        let (kind, with, replicas, reduce_replicas) = match logged.kind {
            OperationKind::Drain { .. } => (Kind::Drain, None, None, false),
            OperationKind::Decommission { reduce_replicas, .. } => (Kind::Decommission, None, None, reduce_replicas),
            OperationKind::Replace { new, .. } => (Kind::Replace, Some(new.0), None, false),
            OperationKind::AUTOMATIC_REBALANCE => (Kind::Rebalance, None, None, false),
            OperationKind::Rebalance { replicas } => (Kind::Rebalance, None, replicas, false),
            OperationKind::Heal { .. } => (Kind::Heal, None, None, false),
        };
        Self {
            number: logged.number,
            kind,
            broker: logged.kind.subject().map(|broker| broker.0),
            with,
            replicas,
            automatic: logged.kind.is_automatic_rebalance(),
            reduce_replicas,
            bytes_per_second: logged.bytes_per_second,
            state,
            moved: logged.moved,
            progress,
        }
    }

    /// The operations in progress, by number.
    pub fn running<'a>(image: &'a Image, directory: &'a Directory) -> impl Iterator<Item = Self> + 'a {
        let operations = image.membership().operations.values();
        operations.map(|one| Self::new(one, OperationState::Running, OperationProgress::of(directory, one.number)))
    }

    /// The operations that have recently ended, in the order of their ends.
    pub fn ended(image: &Image) -> impl Iterator<Item = Self> + '_ {
        image.membership().ended.iter().map(|one| Self::new(&one.operation, one.ended.into(), None))
    }

    /// Whether there is nothing left to wait for: the operation has ended, or is a drain with no leadership left to
    /// hand over.
    pub fn is_settled(&self) -> bool {
        let has_none_left = self.progress.as_ref().is_some_and(|progress| progress.partitions_left == 0);
        self.state != OperationState::Running || (self.kind == Kind::Drain && has_none_left)
    }
}

/// The result of finalizing an upgrade.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Finalized {
    /// The cluster's feature level.
    pub feature_level: u16,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn aim(request: Value) -> Result<OperationKind, String> {
        let request: NewOperation = serde_json::from_value(request).map_err(|error| error.to_string())?;
        request.aim().map_err(str::to_owned)
    }

    #[test]
    fn a_request_becomes_its_aim() {
        let broker = BrokerId(2);
        let new = BrokerId(4);
        let cases = [
            (json!({"kind": "drain", "broker": 2}), OperationKind::Drain { broker }),
            (
                json!({"kind": "decommission", "broker": 2, "reduce_replicas": true, "bytes_per_second": 1}),
                OperationKind::Decommission { broker, reduce_replicas: true },
            ),
            (json!({"kind": "replace", "broker": 2, "with": 4}), OperationKind::Replace { old: broker, new }),
            (json!({"kind": "rebalance", "replicas": 3}), OperationKind::Rebalance { replicas: Some(3) }),
        ];
        for (request, expected) in cases {
            assert_eq!(aim(request), Ok(expected));
        }
    }

    #[test]
    fn a_faulty_request_names_its_field() {
        let cases = [
            (json!({"kind": "drain"}), "`broker` is missing"),
            (json!({"kind": "replace", "broker": 2}), "`with` is missing"),
            (json!({"kind": "decommission", "broker": 2, "with": 3}), "takes `with`"),
            (json!({"kind": "drain", "broker": 2, "replicas": 3}), "takes `replicas`"),
            (json!({"kind": "drain", "broker": 2, "bytes_per_second": 3}), "takes no rate"),
            (json!({"kind": "rebalance", "reduce_replicas": true}), "takes `reduce_replicas`"),
            (json!({"kind": "rebalance", "broker": 2}), "takes no `broker`"),
            (json!({"kind": "rebalance", "replicas": 0}), "`replicas` must be"),
            (json!({"kind": "rebalance", "bytes_per_second": 0}), "`bytes_per_second` must be"),
            (json!({"kind": "rebalance", "rate": 1}), "unknown field `rate`"),
            (json!({"kind": "heal", "broker": 2}), "only the cluster"),
        ];
        for (request, expected) in cases {
            let fault = aim(request).expect_err(expected);
            assert!(fault.contains(expected), "{fault}");
        }
    }
}
