//! Tests of the public interface. They are modules of one program, because every further one is linked on its own.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod crash;
mod descriptors;
mod disk_contract;
mod filesystems;
mod one_handle;
mod read_fault;
mod unreadable_page;
