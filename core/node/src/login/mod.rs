//! The SASL mechanisms: PLAIN, SCRAM and OAUTHBEARER, and the session that a login begins.
//!
//! This module knows only tokens, the opaque messages of a mechanism. `connection/gate.rs` takes them from frames and
//! answers them. `docs/internals/login.md` describes the whole.

mod bearer;
mod credentials;
mod exchange;
mod gs2;
mod plain;
mod scram;
mod session;
mod settings;
mod verdict;

pub use bearer::{Claims, TokenError, TokenVerifier, user_of_token};
pub use credentials::{derive_credential, is_ready, why_not_ready};
pub(crate) use exchange::{Exchange, Progress, Surroundings};
pub use plain::PasswordCheck;
pub(crate) use session::Session;
pub use settings::{LoginSettings, Logins, TokenRules};
pub use verdict::{Identity, LoginJob, LoginResult, Refusal, Verdict};
