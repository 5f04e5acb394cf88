//! One kind of pool for everything that a client can make a broker hold (`docs/design/process.md#memory`).
//!
//! A [`Pool`] only counts and decides. Its user holds the memory or the place, and refuses, waits or evicts.

#![forbid(unsafe_code)]

mod json;
mod kind;
mod owner;
mod pool;

pub use json::{json_values, outside_strings};
pub use kind::{Kind, Unit, WhenFull};
pub use owner::Owner;
pub use pool::{Account, Charge, Full, Pool, Pools, Usage};

#[cfg(test)]
mod tests;
