//! Checks that a login or a certificate is still valid when a request has waited.

use kafka_protocol::messages::ApiKey;

use super::{Gate, GateContext};

pub(super) const CERTIFICATE_EXPIRED: &str = "the client certificate has expired";

impl GateContext<'_> {
    /// The HTTP interface checks the certificates of its own clients.
    pub(super) fn has_expired_certificate(&self) -> bool {
        !self.state.origin.is_local && self.state.origin.principal.has_expired(self.now.wall)
    }
}

impl Gate {
    /// Fails with the reason to close the connection if a waiting request of the API `key` must reveal nothing more.
    ///
    /// A change that is not revocable is still answered. It has been made, and may be that of the client's password.
    pub(in crate::connection) fn confirm(
        &mut self,
        key: ApiKey,
        is_revocable: bool,
        mut turn: GateContext<'_>,
    ) -> Result<(), &'static str> {
        if !is_revocable
            && !matches!(
                key,
                ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::ListOffsets
            )
        {
            return Ok(());
        }
        if turn.has_expired_certificate() {
            return Err(CERTIFICATE_EXPIRED);
        }
        let Some(login) = &mut self.0 else { return Ok(()) };
        // The lifetime does not count: a fetch stops waiting at its end, and a rebalance can outlast it.
        let end = login.session.as_mut().and_then(|session| session.revocation(&login.shared.directory));
        let Some(why) = end else { return Ok(()) };
        login.report_end_of_session(why, &mut turn);
        Err(why)
    }
}
