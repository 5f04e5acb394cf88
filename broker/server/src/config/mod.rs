//! A broker's startup configuration: flags override the environment, which overrides the file (TOML, or Kafka's
//! `server.properties`), which overrides the variables of Kafka's images. One table in the metadata crate defines the
//! keys, their types and their defaults. All errors are reported together, each with the location of its setting.

mod access;
mod admin;
mod cluster_file;
mod duration;
mod environment;
mod file;
mod id;
mod kafka;
mod kafka_addresses;
mod kafka_security;
mod kafka_variables;
mod keys;
mod layers;
mod listeners;
mod location;
mod logins;
mod members;
mod memory;
mod path;
mod peer_tls;
mod peering;
mod report;
pub mod security_dir;
mod store;
pub mod text;
mod validated;

pub use duration::duration;
pub use environment::variables;
pub(crate) use id::own_id;
pub use keys::Keys;
pub use listeners::Advertised;
pub use logins::{ADMIN_LISTENER_NAME, demands_login};
pub use members::{Member, MemberRole, Members, PeerAddress};
pub use path::expand;
pub use peering::{DEFAULT_PEER_PORT, PeerConfig, PeerListener};
pub use report::{InForce, Report};
pub use validated::{Config, Flags};

#[cfg(test)]
mod tests;
