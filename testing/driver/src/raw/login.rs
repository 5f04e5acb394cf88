//! Logs in on a raw connection, by letting the state machine of the client library send its first requests there.

use std::io::{self, Read, Write};

use millrace_client::ClientConfig;
use millrace_client::core::admin::AdminCore;
use millrace_client::core::login::Credentials;
use millrace_client::core::{Machine, NetOutput, Random};
use millrace_types::Now;

/// The API key of Metadata, as it follows the length in a frame. This is the library's first request after its login.
const METADATA_KEY: [u8; 2] = [0, 3];

/// Logs in once. The session is never renewed, so a run must be shorter than the broker's limit for sessions.
pub(super) fn log_in(
    address: &str,
    credentials: &Credentials,
    writer: &mut impl Write,
    reader: &mut impl Read,
) -> io::Result<()> {
    let mut entropy = [0; 32];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut entropy)?;
    let mut core = AdminCore::new(ClientConfig::new(address), Random::new(0)).map_err(io::Error::other)?;
    core.cluster().log_in(credentials.clone(), entropy).map_err(io::Error::other)?;
    let now = Now::default();
    loop {
        core.advance(now);
        match core.poll_output() {
            Some(NetOutput::Open { connection, .. }) => core.opened(now, connection),
            Some(NetOutput::Write { frame, .. }) if frame.get(4..6) == Some(&METADATA_KEY) => return Ok(()),
            Some(NetOutput::Write { connection, frame }) => {
                writer.write_all(&frame)?;
                core.frame(now, connection, millrace_kit::wire::read_frame(reader)?);
            }
            Some(NetOutput::Close { .. }) | None => return Err(io::Error::other("the broker has refused the login")),
        }
    }
}
