//! Tests that run the `millrace` binary as a child process. They are modules of one program, because every further test
//! program compiles and links the Kafka codec again.

#![allow(clippy::expect_used, reason = "a test ends where an expectation fails")]

#[path = "../common/mod.rs"]
mod common;

mod access;
mod admin_http;
mod admin_http_cluster;
mod admin_login;
mod adoption;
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
mod disk_full;
mod disk_full_remedies;
mod emergencies;
mod file_walk;
mod force;
mod force_metadata;
mod garbage;
mod garbage_batches;
mod garbage_requests;
mod http_keys;
mod join;
mod kill_while_producing;
mod kinds;
mod kv_client;
mod lag;
mod locks;
mod login;
mod lost_markers;
mod majority;
mod memory;
mod operations;
mod orphans;
mod peer_tls;
mod peers;
mod policy;
mod portable;
mod queues;
mod quotas;
mod reassign;
mod records;
mod redundancy;
mod registry;
mod remote_restore;
mod reopening;
mod repair;
mod restore_points;
mod restored;
mod secure;
mod secured_client;
mod serve;
mod share;
mod share_client;
mod shared_journal;
mod stopping;
mod switches;
mod tiered;
mod tiered_keeper;
mod tiered_reads;
mod tls;
mod users;
mod wiped;
mod witness;
