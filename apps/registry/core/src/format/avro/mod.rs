//! Apache Avro.
//!
//! The crate `apache-avro` is not used here. It follows named types by recursion without a limit, its limit for
//! allocations is global to the process, and its comparison matches referenced types by their names only.
//!
//! A new schema needs valid names and defaults. A stored or imported one does not, since other registries accept such
//! schemas.

mod compatibility;
mod decode;
mod defaults;
mod encode;
mod model;
mod parse;
mod resolved;

pub(super) use compatibility::compare;
pub(super) use decode::decode;
pub(super) use encode::encode;
pub(super) use model::Model;
pub(super) use parse::parse;
pub(super) use resolved::{fingerprint, inlined};
