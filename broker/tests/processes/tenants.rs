//! Tests of several teams on one cluster: pools, rules, prefixes and guards.

mod coordinators;
mod guards;
mod logins;
mod partitions;
mod prefix;
mod rig;
mod rules;
mod walk;
mod web;
mod wire;
