//! Checks each crate's dependencies against an allow list. The list always restricts workspace crates. For the
//! deterministic crates and `storage`, it also restricts external crates.
//!
//! No crate of the log may use a crate of an application. Only the binary and the simulator bring them together.

use std::collections::BTreeMap;

use super::{Project, Violation};

/// The allowed dependencies of one crate.
struct Rule {
    /// The crate's name without `millrace-`.
    name: &'static str,
    /// Workspace crates that this crate may depend on, by the same name.
    uses: &'static [&'static str],
    /// External crates that this crate may depend on; `None` allows all.
    others: Option<&'static [&'static str]>,
}

const RULES: &[Rule] = &[
    Rule { name: "types", uses: &[], others: Some(&["bytes", "serde", "uuid", "zeroize"]) },
    Rule {
        name: "protocol",
        uses: &["types"],
        others: Some(&[
            "base64",
            "bolero",
            "bytes",
            "crc-fast",
            "flate2",
            "hmac",
            "kafka-protocol",
            "lz4_flex",
            "pbkdf2",
            "proptest",
            "sha2",
            "snap",
            "subtle",
            "thiserror",
            "twox-hash",
            "zstd",
        ]),
    },
    Rule { name: "mutation", uses: &["types"], others: Some(&[]) },
    Rule { name: "pools", uses: &["types"], others: Some(&["parking_lot"]) },
    Rule { name: "raft", uses: &["types", "mutation"], others: Some(&["litemap", "proptest", "smallvec"]) },
    Rule {
        name: "metadata",
        uses: &["types", "pools", "mutation"],
        others: Some(&[
            "base64",
            "bolero",
            "bytes",
            "foca",
            "rand",
            "serde",
            "serde_json",
            "sha2",
            "thiserror",
            "uuid",
            "proptest",
        ]),
    },
    Rule {
        name: "coordinator",
        uses: &["types", "pools", "mutation"],
        others: Some(&["bytes", "regex-lite", "regex-syntax", "siphasher", "thiserror", "tracing", "uuid", "proptest"]),
    },
    Rule {
        name: "storage",
        uses: &["types", "protocol", "mutation"],
        others: Some(&[
            "arc-swap",
            "bolero",
            "bytes",
            "crc-fast",
            "crossbeam-channel",
            "libc",
            "memmap2",
            "parking_lot",
            "proptest",
            "rustix",
            "serde",
            "serde_json",
            "siphasher",
            "smallvec",
            "tempfile",
            "thiserror",
            "tracing",
            "uuid",
        ]),
    },
    Rule {
        name: "tier",
        uses: &["types", "pools", "protocol", "mutation", "storage"],
        others: Some(&["bolero", "bytes", "parking_lot", "thiserror", "tracing", "uuid"]),
    },
    Rule {
        name: "replica",
        uses: &["types", "pools", "protocol", "mutation", "raft", "metadata", "storage", "tier"],
        others: Some(&["arc-swap", "bytes", "thiserror", "tracing", "uuid"]),
    },
    Rule {
        name: "cluster",
        uses: &["types", "protocol", "mutation", "raft", "metadata", "storage", "tier", "replica"],
        others: Some(&[
            "arc-swap",
            "bolero",
            "bytes",
            "chacha20poly1305",
            "crc-fast",
            "hmac",
            "parking_lot",
            "proptest",
            "serde",
            "serde_json",
            "sha2",
            "smallvec",
            "thiserror",
            "tracing",
            "uuid",
        ]),
    },
    Rule {
        name: "node",
        uses: &[
            "types",
            "pools",
            "protocol",
            "mutation",
            "raft",
            "metadata",
            "coordinator",
            "storage",
            "tier",
            "replica",
            "cluster",
        ],
        others: Some(&[
            "base64",
            "bolero",
            "bytes",
            "crc-fast",
            "kafka-protocol",
            "parking_lot",
            "proptest",
            "thiserror",
            "tracing",
            "uuid",
        ]),
    },
    Rule {
        name: "mirror",
        uses: &[
            "types",
            "protocol",
            "mutation",
            "metadata",
            "coordinator",
            "storage",
            "replica",
            "cluster",
            "client",
            "host",
            "fake",
        ],
        others: Some(&[
            "bytes",
            "futures-util",
            "kafka-protocol",
            "parking_lot",
            "serde",
            "thiserror",
            "tracing",
            "uuid",
        ]),
    },
    Rule {
        name: "backup",
        uses: &["types", "protocol", "mutation", "metadata", "coordinator", "tier", "cluster", "client", "host"],
        others: Some(&["base64", "futures-util", "kafka-protocol", "serde", "serde_json", "thiserror", "tracing"]),
    },
    Rule {
        name: "host",
        uses: &["types", "protocol", "metadata", "tier", "cluster", "client"],
        others: Some(&["bytes", "futures-channel", "futures-util", "kafka-protocol", "uuid"]),
    },
    Rule {
        name: "services",
        uses: &[
            "types", "pools", "protocol", "metadata", "storage", "tier", "replica", "cluster", "node", "client", "host",
        ],
        others: None,
    },
    Rule { name: "stores", uses: &["types", "metadata", "storage", "tier", "client"], others: None },
    Rule { name: "schemas", uses: &["types", "pools", "mutation"], others: None },
    Rule {
        name: "http",
        uses: &[
            "types", "pools", "protocol", "metadata", "storage", "tier", "replica", "cluster", "node", "client",
            "server", "host", "services",
        ],
        others: None,
    },
    Rule {
        name: "cli",
        uses: &[
            "types", "protocol", "metadata", "storage", "tier", "replica", "node", "client", "stores", "server",
            "services",
        ],
        others: None,
    },
    Rule {
        name: "broker",
        uses: &[
            "types",
            "pools",
            "protocol",
            "metadata",
            "storage",
            "cluster",
            "node",
            "client",
            "kit",
            "server",
            "http",
            "cli",
            "app-adoption",
            "app-backup",
            "app-keys",
            "app-queues",
            "app-registry",
        ],
        others: None,
    },
    Rule {
        name: "server",
        uses: &[
            "types",
            "pools",
            "protocol",
            "raft",
            "metadata",
            "coordinator",
            "storage",
            "tier",
            "replica",
            "cluster",
            "node",
            "client",
            "stores",
            "kit",
        ],
        others: None,
    },
    // The plan of an adoption reads the source's schemas, and a redrive reads the time in the path of a restore point.
    Rule { name: "app-adoption", uses: &["mirror", "schemas", "app-registry"], others: None },
    Rule { name: "app-backup", uses: &["backup"], others: None },
    Rule { name: "app-keys", uses: &[], others: None },
    Rule { name: "app-queues", uses: &["backup"], others: None },
    Rule { name: "app-registry", uses: &["schemas", "mutation"], others: None },
    Rule { name: "client", uses: &["types", "protocol", "fake"], others: None },
    Rule { name: "support", uses: &["types"], others: Some(&[]) },
    Rule { name: "fake", uses: &["types", "protocol"], others: None },
    Rule { name: "driver", uses: &["types", "client", "kit"], others: None },
    Rule { name: "histories", uses: &["types", "client", "kit", "driver"], others: None },
    Rule { name: "kit", uses: &["protocol"], others: None },
    Rule { name: "bench", uses: &["types", "client", "kit", "driver", "histories", "fake"], others: None },
    Rule {
        name: "sim",
        uses: &[
            "backup",
            "schemas",
            "types",
            "protocol",
            "raft",
            "metadata",
            "coordinator",
            "storage",
            "tier",
            "replica",
            "cluster",
            "node",
            "client",
            "mirror",
            "host",
            "services",
            "app-queues",
            "app-registry",
            "fake",
        ],
        others: None,
    },
    Rule { name: "xtask", uses: &["protocol", "client", "replica", "services", "broker", "sim"], others: None },
];

/// The crates of the log that every crate with the prefix `app-` may use, besides those of its rule.
const LOG: &[&str] = &[
    "types", "pools", "protocol", "metadata", "storage", "tier", "replica", "cluster", "node", "client", "host",
    "stores", "server", "services", "http", "cli",
];

const TABLES: &[&str] = &["dependencies", "dev-dependencies", "build-dependencies"];

/// Reports dependencies that a rule does not list, and crates without a rule.
pub(crate) fn check(project: &Project) -> Vec<Violation> {
    let manifests: BTreeMap<&str, &str> = project
        .texts
        .iter()
        .filter_map(|(path, text)| Some((path.strip_suffix("/Cargo.toml")?, text.as_str())))
        .collect();
    let mut found = Vec::new();
    for (folder, text) in manifests {
        let faults = match rule_of(text) {
            Some(rule) => faults(rule, text),
            None => vec!["has no rule in xtask/src/tidy/dependencies.rs".to_owned()],
        };
        found.extend(faults.into_iter().map(|message| Violation {
            check: "dependencies",
            subject: format!("{folder}/Cargo.toml"),
            line: 0,
            message,
        }));
    }
    found
}

fn rule_of(manifest: &str) -> Option<&'static Rule> {
    let manifest: toml::Table = manifest.parse().ok()?;
    let name = manifest.get("package")?.get("name")?.as_str()?;
    RULES.iter().find(|rule| rule.name == name.trim_start_matches("millrace-"))
}

fn faults(rule: &Rule, manifest: &str) -> Vec<String> {
    let manifest: toml::Table = match manifest.parse() {
        Ok(table) => table,
        Err(error) => return vec![format!("cannot be read: {error}")],
    };
    let names = dependencies(&manifest);
    names.into_iter().filter(|name| !allowed(rule, name)).map(|name| format!("may not depend on `{name}`")).collect()
}

/// Returns the names in the dependency tables, including those under `[target]`.
fn dependencies(manifest: &toml::Table) -> Vec<String> {
    let targets = manifest.get("target").and_then(toml::Value::as_table);
    let by_target = targets.into_iter().flat_map(|targets| targets.values()).filter_map(toml::Value::as_table);
    let mut names = Vec::new();
    for table in std::iter::once(manifest).chain(by_target) {
        for key in TABLES {
            let entries = table.get(*key).and_then(toml::Value::as_table);
            names.extend(entries.into_iter().flat_map(toml::Table::keys).cloned());
        }
    }
    names
}

fn allowed(rule: &Rule, name: &str) -> bool {
    match name.strip_prefix("millrace-") {
        Some("support") => true,
        Some(short) if rule.name.starts_with("app-") && LOG.contains(&short) => true,
        // A crate may list itself as a dev-dependency, to switch on a feature for its tests.
        Some(short) => rule.name == short || rule.uses.contains(&short),
        None => rule.others.is_none_or(|others| others.contains(&name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults_of(name: &str, manifest: &str) -> Vec<String> {
        RULES.iter().filter(|rule| rule.name == name).flat_map(|rule| faults(rule, manifest)).collect()
    }

    #[test]
    fn cores_do_not_depend_on_each_other() {
        assert_eq!(faults_of("metadata", "[dependencies]\nmillrace-types.workspace = true\nserde = \"1\"\n").len(), 0);
        assert_eq!(faults_of("metadata", "[dependencies]\nmillrace-storage.workspace = true\n").len(), 1);
        assert_eq!(faults_of("storage", "[dev-dependencies]\nmillrace-coordinator.workspace = true\n").len(), 1);
    }

    #[test]
    fn only_the_binary_and_the_simulator_may_use_an_application() {
        let is_of_app = |name: &str| name.starts_with("app-") || ["backup", "mirror", "schemas"].contains(&name);
        let users = RULES.iter().filter(|rule| !is_of_app(rule.name) && rule.uses.iter().copied().any(is_of_app));
        assert_eq!(users.map(|rule| rule.name).collect::<Vec<_>>(), ["broker", "sim"]);
        assert_eq!(faults_of("services", "[dependencies]\nmillrace-app-keys.workspace = true\n").len(), 1);
        assert_eq!(faults_of("app-keys", "[dependencies]\nmillrace-app-queues.workspace = true\n").len(), 1);
    }

    #[test]
    fn no_table_may_give_a_core_a_runtime() {
        for table in ["dependencies", "build-dependencies", "target.'cfg(unix)'.dependencies"] {
            let manifest = format!("[{table}]\ntokio = \"1\"\n");
            assert_eq!(faults_of("node", &manifest), ["may not depend on `tokio`"], "{table}");
        }
    }

    #[test]
    fn the_client_does_not_depend_on_the_broker() {
        assert_eq!(faults_of("client", "[dependencies]\nmillrace-node.workspace = true\ntokio = \"1\"\n").len(), 1);
        assert_eq!(faults_of("bench", "[dependencies]\nmillrace-broker.workspace = true\n").len(), 1);
    }
}
