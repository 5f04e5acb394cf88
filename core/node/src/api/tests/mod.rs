//! Tests of the APIs of the data path over the wire.

mod access;
mod adopted;
mod conditional;
mod delete_records;
mod elections;
mod faults;
mod fetch;
mod fetch_consumer;
mod fetch_session;
mod followers;
mod init_producer_id;
mod leaders;
mod list_offsets;
mod produce;
mod remote;
mod replaced;
mod schemas;
mod share;
mod steps;
mod transactions;
