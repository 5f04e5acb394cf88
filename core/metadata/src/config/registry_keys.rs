//! The keys of the schema registry.

use super::broker_keys::{key, long};
use super::key::{Kind, Unit, Valid};
use super::typed::keys;

keys! {
    /// The keys of the schema registry, sorted by name.
    REGISTRY_KEYS: BrokerKey;

    SCHEMA_REGISTRY_ENABLE: bool = key("schema.registry.enable", Kind::Boolean(false),
        "Whether the broker serves the schema registry under /registry of the HTTP interface. The registry then owns the topic _schemas, and clients cannot change it. One broker switches it on for the cluster, until the brokers have 'false'.");
    SCHEMA_REGISTRY_LISTENER: String = key("schema.registry.listener", Kind::Text(Some(""), Valid::Any),
        "Address that serves only the schema registry, with the protection of the HTTP interface; empty for none. An address also switches the registry on.")
        .decided_at_start();
    SCHEMA_REGISTRY_MAX_BYTES: i64 = key("schema.registry.max.bytes", long(1 << 20, 256 << 20),
        "Memory for the schemas of the registry, above which it takes no new one. A quarter as much holds parsed schemas. The default is at most a sixteenth of memory.budget.bytes. Give all brokers the same value.")
        .unit(Unit::Bytes);
}
