//! The timeouts and the default rate of operations.

use std::time::Duration;

use millrace_metadata::Image;
use millrace_metadata::config::{
    AUTO_LEADER_REBALANCE_ENABLE, AUTO_REBALANCE_BYTES_PER_SECOND, AUTO_REBALANCE_DELAY_MS, AUTO_REBALANCE_ENABLE,
    BROKER_LOST_TIMEOUT_MS, BrokerKey, REPLICA_CATCH_UP_BYTES_PER_SECOND,
};

/// The value of `receiver_timeout` if `broker.lost.timeout.ms` turns the replacement of lost brokers off.
const RECEIVER_TIMEOUT: Duration = Duration::from_secs(600);

/// The settings for executing operations, and for healing: the automatic replacement of lost brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OperationSettings {
    /// `broker.lost.timeout.ms`: how long a broker must be unreachable before it is replaced automatically. `None`
    /// turns that off.
    pub(super) lost_timeout: Option<Duration>,
    /// How long a broker must be unreachable before the unfinished moves to it are redirected to another broker.
    pub(super) receiver_timeout: Duration,
    /// How long a broker must be unreachable before plans stop moving replicas to it. The delay keeps a mere restart
    /// from unbalancing the cluster.
    pub(super) avoid_timeout: Duration,
    /// The interval between reports of progress, and between repetitions of a command that has had no effect.
    pub(super) interval: Duration,
    /// The time between the two samples from which the write rate of a partition is computed.
    pub(super) rate_window: Duration,
    /// `replica.catch.up.bytes.per.second`: the rate of an operation that has none of its own.
    pub(super) bytes_per_second: u64,
    /// `auto.leader.rebalance.enable`: whether leaderships go to the preferred leaders when a rebalance ends.
    pub(super) prefers_leaders: bool,
    /// `auto.rebalance.delay.ms`; `None` without `auto.rebalance.enable`.
    pub(super) automatic_delay: Option<Duration>,
    /// `auto.rebalance.bytes.per.second`.
    pub(super) automatic_rate: Option<u64>,
}

impl OperationSettings {
    /// The settings of the broker that holds `image`.
    pub(super) fn of(image: &Image) -> Self {
        let config = image.layers();
        let number = |key: BrokerKey<i64>| u64::try_from(config.get(key)).ok();
        let lost_timeout = number(BROKER_LOST_TIMEOUT_MS).filter(|millis| *millis > 0).map(Duration::from_millis);
        let receiver_timeout = lost_timeout.unwrap_or(RECEIVER_TIMEOUT);
        Self {
            lost_timeout,
            receiver_timeout,
            avoid_timeout: receiver_timeout.min(Duration::from_secs(30)),
            interval: Duration::from_millis(500),
            rate_window: Duration::from_secs(1),
            bytes_per_second: number(REPLICA_CATCH_UP_BYTES_PER_SECOND).unwrap_or(1).max(1),
            prefers_leaders: config.get(AUTO_LEADER_REBALANCE_ENABLE),
            automatic_delay: number(AUTO_REBALANCE_DELAY_MS)
                .filter(|_| config.get(AUTO_REBALANCE_ENABLE))
                .map(Duration::from_millis),
            automatic_rate: number(AUTO_REBALANCE_BYTES_PER_SECOND),
        }
    }
}
