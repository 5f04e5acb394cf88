//! Broker startup, periodic background tasks, and shutdown.
//!
//! The number of threads does not grow with connections or partitions. `top -H` shows these names:
//!
//! - `actix-rt`: the arbiters, `num.network.threads` of them.
//! - `flush-0` and so on: `storage.flush.threads` threads that flush to the disk.
//! - `checkpoint`, and up to 4 helpers: they flush the segments for which the shared journal has stood in.
//! - `peers-1` and so on: replication, with one thread for every two arbiters, from 1 to 16.
//! - `records`: searches and tails over HTTP, with one thread for every two CPUs, from 1 to 4.
//! - `recovery`: up to 8 temporary threads that open logs.
//!
//! Compression, large responses and TLS handshakes each get up to half of the CPUs on demand.
//!
//! By default there is one arbiter for each CPU, less one on machines with at least 3 CPUs, less two with at least 16,
//! and less four with at least 48.
//!
//! A stop has these steps, with their time limits:
//!
//! 1. The broker hands its leaderships over (5 s), and tells clients the new leaders (1 s).
//! 2. It answers the requests in progress (2 s), and lets the group coordinators finish (2 s).
//! 3. It flushes every log (60 s).

pub mod banner;
mod declared;
mod discovery_server;
mod disk_usage;
mod duplicate;
pub mod entering;
pub mod identity;
mod initial_users;
pub(crate) mod janitor;
mod journals;
mod listener_probes;
mod lost_logs;
mod majority;
mod member;
mod metadata;
mod mishaps;
pub mod modes;
pub(crate) mod orphans;
mod outgoing_tls;
mod peer_port;
mod peers;
pub mod preflight;
mod redundancy;
mod referral;
mod reminder;
mod reserve;
mod restored;
mod returning;
pub(crate) mod set_aside;
pub mod shutdown;
pub mod start;
mod store_hold;
mod tier_watch;
