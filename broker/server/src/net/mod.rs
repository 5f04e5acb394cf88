//! Listener addresses, client sockets and their limits, TLS records, and the splitting of bytes into frames.

pub(crate) mod accept_rate;
pub mod address;
pub mod bind;
pub mod client_counts;
pub(crate) mod frame;
pub(crate) mod hang_up;
pub(crate) mod in_flight;
pub(crate) mod limits;
pub mod memory;
pub(crate) mod neighbours;
pub(crate) mod pool;
pub(crate) mod presence;
pub(crate) mod records;
pub(crate) mod socket;
pub(crate) mod unauthenticated_clients;
