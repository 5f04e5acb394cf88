//! The exit codes for failures that scripts tell apart.

/// Exit code for a wrong command line, as clap has it.
pub const EXIT_USAGE: u8 = 2;
/// Exit code for a cluster that cannot be reached.
pub const EXIT_UNREACHABLE: u8 = 3;
/// Exit code for a topic, partition or group that does not exist.
pub const EXIT_MISSING: u8 = 4;
/// Exit code for a request that the cluster refused for any other reason.
pub const EXIT_REFUSED: u8 = 5;
/// Exit code for an offset or a revision that is not the expected one, for a lock that another holds, and for a
/// state of the cluster that has not come in time.
pub const EXIT_CONDITION: u8 = 6;
/// Exit code for a token that no longer holds its lock.
pub const EXIT_FENCED: u8 = 7;
/// Exit code for a conditional append or a write to a store that may have taken effect.
pub(super) const EXIT_UNKNOWN: u8 = 8;
/// Exit code of shells for a command that cannot be executed.
pub const EXIT_CANNOT_RUN: u8 = 126;
/// Exit code of shells for a command that does not exist.
pub const EXIT_NO_COMMAND: u8 = 127;
