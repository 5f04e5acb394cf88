//! Tells systemd when the broker is ready, so that `systemctl restart` of one broker after another is a safe roll.

use std::convert::Infallible;
use std::ffi::OsString;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use crate::state::ServerState;

/// How often a broker that is not ready yet looks again.
const INTERVAL: Duration = Duration::from_millis(100);

/// The socket of a service manager that waits for notifications (`sd_notify(3)`).
#[derive(Debug)]
pub struct Supervisor(OsString);

impl Supervisor {
    /// Returns `None` unless the process runs as a service of the type `notify`.
    #[must_use]
    pub fn of_process() -> Option<Self> {
        std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()).map(Self)
    }

    /// Reports the reason why the broker is not ready, and then its readiness, as `/health/ready` does.
    pub async fn report_readiness(supervisor: Option<&Self>, shared: &ServerState) -> Infallible {
        if let Some(supervisor) = supervisor {
            let mut reported = String::new();
            while let Some(reason) = shared.why_not_ready() {
                if reason != reported {
                    supervisor.send(&format!("STATUS=not ready: {}", reason.replace('\n', " ")));
                    reported = reason;
                }
                tokio::time::sleep(INTERVAL).await;
            }
            supervisor.send("READY=1\nSTATUS=");
        }
        std::future::pending().await
    }

    fn send(&self, message: &str) {
        let sent = UnixDatagram::unbound().and_then(|socket| {
            socket.send_to_addr(message.as_bytes(), &millrace_storage::platform::unix_address(&self.0)?)
        });
        if let Err(error) = sent {
            tracing::warn!(%error, "cannot notify the service manager at NOTIFY_SOCKET");
        }
    }
}
