//! Takes over a new client connection: runs its TLS handshake, starts its actor, and closes it if it reaches a limit
//! before it has logged in (security S24).

use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use millrace_node::audit::{AuditEvent, Decision};
use millrace_node::connection::Origin;
use tokio::net::TcpStream;

use super::arbiter::ArbiterState;
use super::connection;
use super::slot::ConnectionSlot;
use crate::inbox::message::AcceptedSocket;
use crate::metrics::tls::{TLS_HANDSHAKES, TLS_HANDSHAKES_FAILED, UNAUTHENTICATED_CLOSED};
use crate::net::neighbours::is_neighbour;
use crate::net::socket::Socket;
use crate::net::unauthenticated_clients::{Eviction, Limit, UnauthenticatedGuard};
use crate::tls::{Failure, ListenerSecurity, handshake};

/// A connection whose actor has not started yet.
struct PendingConnection {
    local: Rc<ArbiterState>,
    socket: Rc<Socket>,
    client: SocketAddr,
    origin: Origin,
    slot: ConnectionSlot,
}

/// Serves a client on the calling thread's arbiter.
pub(super) fn serve(local: &Rc<ArbiterState>, accepted: AcceptedSocket) {
    let AcceptedSocket { stream, client, listener, security, unauthenticated_client, permit, hang_up } = accepted;
    if local.connections.is_stopping() {
        return;
    }
    let stream = match TcpStream::from_std(stream) {
        Ok(stream) => stream,
        Err(error) => return tracing::warn!(%client, %error, "cannot set up a client connection"),
    };
    let shared = &local.shared;
    let uses_localhost = shared.node.settings.advertises_localhost()
        && stream.local_addr().is_ok_and(|own| !is_neighbour(client.ip(), own.ip()));
    let max_frame = shared.node.settings.socket_request_max_bytes;
    let socket = Socket::new(stream, max_frame, Arc::clone(&shared.clients.memory), &hang_up, shared.clock);
    let origin = Origin::plaintext(listener, client.ip().to_canonical().to_string().into());
    let origin = Origin { protocol: security.protocol, uses_localhost, ..origin };
    let slot = ConnectionSlot::take(local, permit, hang_up);
    match unauthenticated_client {
        None => drop(connection::start(local, socket, client, origin, slot, None)),
        Some((unauthenticated_client, eviction)) => {
            let connection = PendingConnection { local: Rc::clone(local), socket, client, origin, slot };
            actix_rt::spawn(connection.enter(security, unauthenticated_client, eviction));
        }
    }
}

impl PendingConnection {
    /// Accompanies the connection until it is authenticated or closed.
    async fn enter(
        mut self,
        security: ListenerSecurity,
        mut unauthenticated_client: UnauthenticatedGuard,
        eviction: Eviction,
    ) {
        let shared = Arc::clone(&self.local.shared);
        let socket = Rc::clone(&self.socket);
        let mut dismissed = pin!(async {
            tokio::time::timeout(shared.clients.unauthenticated_clients.timeout, eviction)
                .await
                .map_or(Some(Limit::Time), Result::ok)
        });
        if let Some(tls) = &security.tls {
            let result = tokio::select! {
                biased;
                Some(limit) = &mut dismissed => {
                    count(limit);
                    let detail = format!("the handshake is unfinished, and this limit is reached: {}", limit.name());
                    return self.report(Failure::new("limit", &detail));
                }
                result = handshake::accept(socket.tcp(), tls, &shared.workers.handshakes, &mut unauthenticated_client) => result,
            };
            match result {
                Ok(Some(established)) => {
                    metrics::counter!(TLS_HANDSHAKES, "listener" => self.origin.listener.to_string()).increment(1);
                    socket.encrypt(established.records, &established.received);
                    self.origin.principal = established.principal;
                    self.local.shared.audit.record_certificate(&self.origin);
                }
                Ok(None) => return,
                Err(failure) => {
                    self.report(failure);
                    tokio::select! {
                        () = handshake::linger(socket.tcp()) => return,
                        _ = &mut dismissed => return,
                    }
                }
            }
        }
        let Self { local, client, mut origin, slot, .. } = self;
        if local.connections.is_stopping() {
            return;
        }
        if !security.protocol.has_sasl() {
            return drop(connection::start(&local, socket, client, origin, slot, None));
        }
        origin.nonce = crate::random::nonce();
        socket.restrict(security.max_login_frame.min(shared.node.settings.socket_request_max_bytes));
        let listener = Arc::clone(&origin.listener);
        let mailbox = connection::start(&local, Rc::clone(&socket), client, origin, slot, Some(unauthenticated_client));
        if let Some(limit) = dismissed.await {
            count(limit);
            let listener = &*listener;
            let reason = limit.name();
            tracing::warn!(%client, listener, reason, "closed a connection that has reached a limit before its login");
            socket.abandon();
            mailbox.schedule();
        }
    }

    /// Reports a failed handshake in the metrics, the log and the audit log.
    fn report(&self, Failure { reason, detail }: Failure) {
        let Origin { listener, client_host, principal, .. } = self.origin.clone();
        metrics::counter!(TLS_HANDSHAKES_FAILED, "listener" => listener.to_string(), "reason" => reason).increment(1);
        // The log writes only the first few lines with the same `reason`, and counts the others.
        tracing::warn!(client = %self.client, listener = &*listener, reason, detail, "a TLS handshake has failed");
        let decision = Decision::LoginFailed { mechanism: "TLS", user: None, reason: detail };
        let client_id = String::new();
        let request = "TLS handshake".to_owned();
        let event = AuditEvent { principal, host: client_host, listener, client_id, request, decision };
        self.local.shared.audit.record(event);
    }
}

fn count(limit: Limit) {
    metrics::counter!(UNAUTHENTICATED_CLOSED, "limit" => limit.name()).increment(1);
}
