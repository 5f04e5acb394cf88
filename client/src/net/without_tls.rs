//! The place of `tls.rs` in a build without the feature `tls`. No configuration exists, so no handshake begins.

use std::io;

use tokio::net::TcpStream;

use crate::error::{ClientError, Result};
use crate::security::Tls;

#[derive(Clone)]
pub(super) enum Config {}

pub(super) fn config(_: &Tls) -> Result<Config> {
    Err(ClientError::config("TLS needs the Cargo feature `tls` of millrace-client"))
}

pub(super) fn handshake(config: &Config, _: &str, _: TcpStream) -> std::future::Ready<io::Result<TcpStream>> {
    match *config {}
}

pub(super) const fn explain_tls_error(config: &Config, _: &str, _: &io::Error) -> Option<ClientError> {
    match *config {}
}
