//! The routes for users, ACLs and quotas. Each is a Kafka request in the caller's name.

pub(super) mod acls;
pub(super) mod quotas;
pub(super) mod users;
