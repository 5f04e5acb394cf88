//! Tests that run the `millrace` binary as a child process. They are modules of one program, because every further test
//! program compiles and links the Kafka codec again.

#![allow(clippy::expect_used, reason = "a test ends where an expectation fails")]

#[path = "../common/mod.rs"]
mod common;

mod access;
mod admin_http;
mod admin_http_cluster;
mod admin_login;
mod bad_partitions;
mod broker_calls;
mod check;
mod clean_marker;
mod client_any_cluster;
mod client_api;
mod client_service;
mod cluster;
mod command_line;
mod container;
mod corrupt_state;
mod corruption;
mod damaged_journals;
mod deleted_while_opening;
mod dev;
mod disk_full;
mod disk_full_order;
mod disk_full_remedies;
mod emergencies;
mod false_alarms;
mod file_walk;
mod force;
mod force_metadata;
mod garbage;
mod garbage_batches;
mod garbage_http;
mod garbage_requests;
#[cfg(target_os = "linux")]
mod growth;
mod healing;
mod http_operating;
mod http_parameters;
mod idle_groups;
mod idle_log;
mod initial_topics;
mod interfaces;
mod join;
mod kill_while_producing;
mod kinds;
mod lag;
mod lasting_faults;
mod levelling;
mod login;
mod lost_markers;
mod majority;
mod memory;
mod missing_applications;
mod mistakes;
mod operations;
mod orphans;
mod peer_tls;
mod peers;
mod policy;
mod portable;
mod promises;
mod quotas;
mod reassign;
mod records;
mod redundancy;
mod remedies;
mod reopening;
mod repair;
mod restored;
mod secure;
mod secured_client;
mod serve;
mod share;
mod share_client;
mod shared_journal;
mod stalls;
mod stopping;
mod switches;
mod tenants;
mod tiered;
mod tiered_keeper;
mod tiered_reads;
mod tls;
mod users;
mod wiped;
mod witness;

// Each application keeps its tests in its own folder.

#[path = "../../../apps/registry/tests/processes/lost_schemas.rs"]
mod lost_schemas;
#[path = "../../../apps/registry/tests/processes/registry.rs"]
mod registry;

#[path = "../../../apps/backup/tests/processes/remote_check.rs"]
mod remote_check;
#[path = "../../../apps/backup/tests/processes/remote_restore.rs"]
mod remote_restore;
#[path = "../../../apps/backup/tests/processes/restore_points.rs"]
mod restore_points;
#[path = "../../../apps/backup/tests/processes/undo.rs"]
mod undo;
#[path = "../../../apps/backup/tests/processes/undo_choices.rs"]
mod undo_choices;

#[path = "../../../apps/adoption/tests/processes/adopted_transactions.rs"]
mod adopted_transactions;
#[path = "../../../apps/adoption/tests/processes/adoption.rs"]
mod adoption;

#[path = "../../../apps/queues/tests/processes/jobs/mod.rs"]
mod jobs;
#[path = "../../../apps/queues/tests/processes/queues.rs"]
mod queues;

#[path = "../../../apps/keys/tests/processes/http_keys.rs"]
mod http_keys;
#[path = "../../../apps/keys/tests/processes/kv_client.rs"]
mod kv_client;
#[path = "../../../apps/keys/tests/processes/locks.rs"]
mod locks;
