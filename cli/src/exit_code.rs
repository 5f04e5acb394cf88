//! The exit codes for failures of the cluster or the network.

/// Exit code for a cluster that cannot be reached.
pub(super) const EXIT_UNREACHABLE: u8 = 3;
/// Exit code for a topic, partition or group that does not exist.
pub(super) const EXIT_MISSING: u8 = 4;
/// Exit code for a request that the cluster refused for any other reason.
pub(super) const EXIT_REFUSED: u8 = 5;
