//! A replica's part in the adoption of another cluster's topic.

mod stage;

pub(crate) use self::stage::{Adoption, Stage};
