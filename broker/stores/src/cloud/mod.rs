//! S3, GCS and Azure. The crate `object_store` builds and signs the requests, and our HTTP client sends them.

mod account;
mod bucket;
mod region;
mod token;
mod transport;

pub(crate) use account::{Account, Identity};
