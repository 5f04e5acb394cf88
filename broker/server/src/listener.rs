//! The client listeners. They are bound early in startup, so that their ports are known, but accept connections only
//! once the broker is ready.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::SecurityProtocol;
use tokio::net::TcpListener;

use crate::error::StartError;
use crate::inbox::message::{AcceptedSocket, ArbiterMessage};
use crate::metrics::logins::CONNECTIONS_ANONYMOUS;
use crate::net::accept_rate::AcceptRate;
use crate::net::address::ListenerAddress;
use crate::net::bind::{Twin, bind};
use crate::net::limits::ExceededLimit;
use crate::state::ServerState;
use crate::tls::ListenerSecurity;

/// How long to wait after a failed accept, usually because the process has no descriptor left.
const PAUSE: Duration = Duration::from_millis(100);

/// How long accepting pauses while too many accepted connections have not been taken over by an arbiter yet. New
/// connections stay in the kernel's backlog meanwhile.
const CROWDED_PAUSE: Duration = Duration::from_millis(1);

/// How often a listener checks whether the broker has loaded its ACLs. Until then, new connections stay in the kernel's
/// backlog.
const ACL_PAUSE: Duration = Duration::from_millis(10);

/// A bound listener.
#[derive(Debug)]
pub(crate) struct Listener {
    /// The listener's address, with the port that was actually bound.
    pub(crate) address: ListenerAddress,
    security: ListenerSecurity,
    sockets: Vec<TcpListener>,
}

impl Listener {
    /// Binds the listener's address with its `twin`. Another name than `localhost` may have any number of addresses,
    /// of which one must be free.
    ///
    /// # Errors
    /// When no address can be bound.
    pub(crate) fn bind(
        mut address: ListenerAddress,
        twin: Twin,
        security: ListenerSecurity,
    ) -> Result<Self, StartError> {
        let failed = |source| StartError::Bind { address: format!("{address} (--listen, `listeners`)"), source };
        let resolved = address.resolve().map_err(failed)?;
        let mut bound = bind(&resolved, twin);
        if !address.host.is_empty() && !address.host.eq_ignore_ascii_case("localhost") {
            for further in resolved.into_iter().skip(1) {
                bound = bind_further(bound, further);
            }
        }
        let sockets = bound.and_then(|all| all.into_iter().map(TcpListener::from_std).collect::<io::Result<Vec<_>>>());
        let sockets = sockets.map_err(failed)?;
        address.port = sockets[0].local_addr().map_err(failed)?.port();
        security.tls.iter().for_each(|tls| tls.follow());
        Ok(Self { address, security, sockets })
    }

    /// Starts tasks that accept connections until they are aborted.
    pub(crate) fn accept(self, shared: &Arc<ServerState>) -> Vec<actix_rt::task::JoinHandle<()>> {
        let name: Arc<str> = self.address.name.into();
        // Operators wait for this gauge to be 0, so it must exist before the first anonymous client.
        metrics::gauge!(CONNECTIONS_ANONYMOUS, "listener" => name.to_string()).increment(0);
        let accepting =
            |socket| actix_rt::spawn(accept(socket, Arc::clone(&name), self.security.clone(), Arc::clone(shared)));
        self.sockets.into_iter().map(accepting).collect()
    }
}

/// Adds `address` to the sockets of a name, if it is free. It gets their port, in case the kernel has chosen that.
fn bind_further(
    bound: io::Result<Vec<std::net::TcpListener>>,
    mut address: SocketAddr,
) -> io::Result<Vec<std::net::TcpListener>> {
    let Ok(mut sockets) = bound else { return bind(&[address], Twin::Never).or(bound) };
    address.set_port(sockets[0].local_addr()?.port());
    sockets.extend(bind(&[address], Twin::Never).unwrap_or_default());
    Ok(sockets)
}

async fn accept(listener: TcpListener, name: Arc<str>, security: ListenerSecurity, shared: Arc<ServerState>) {
    while shared.lacks_acls() {
        tokio::time::sleep(ACL_PAUSE).await;
    }
    let rate = AcceptRate::new();
    loop {
        while shared.clients.hang_ups.waiting() >= shared.clients.descriptors.waiting && !shared.leaves_clients() {
            tokio::time::sleep(CROWDED_PAUSE).await;
        }
        match listener.accept().await {
            // This broker hangs, so close the connection to make the client try another broker.
            Ok((_, client)) if shared.leaves_clients() => {
                tracing::debug!(%client, "closed a new client connection: an arbiter thread of this broker is hung")
            }
            Ok((stream, client)) => {
                let admitted = rate.admit(&shared.node.quotas, shared.clock.instant(), stream, client);
                let Some(stream) = admitted.await else { continue };
                if let Err(error) = admit(stream, client, &name, &security, &shared) {
                    tracing::debug!(%client, %error, "cannot set up an accepted client connection; closed it");
                }
            }
            Err(error) => {
                // The process has no descriptor left, or the connection was reset before it was accepted.
                tracing::warn!(%error, "cannot accept a client connection; retrying after a pause");
                shared.node.directory.vitals().note_client(shared.clock.instant(), false);
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Hands a new connection to the arbiter with the fewest connections, or closes it if a connection limit is reached.
fn admit(
    stream: tokio::net::TcpStream,
    client: SocketAddr,
    name: &Arc<str>,
    security: &ListenerSecurity,
    shared: &ServerState,
) -> io::Result<()> {
    let limits = &shared.node.settings.limits;
    let wanted = limits.max_connections().min(shared.clients.memory.connections());
    let possible = shared.clients.descriptors.clients;
    let places = shared.clients.places(&shared.node.settings);
    let permit = shared.clients.limits.acquire(client.ip(), places.size(), limits.max_connections_per_ip());
    if !matches!(permit, Err(ExceededLimit::PerAddress)) {
        shared.node.directory.vitals().note_client(shared.clock.instant(), permit.is_ok());
    }
    let permit = match permit {
        Ok(permit) => permit,
        Err(exceeded) => {
            match exceeded {
                ExceededLimit::Total if possible < wanted => {
                    shared.meters.refused_in_all.increment(1);
                    shared.clients.descriptors.report_refusal();
                }
                ExceededLimit::Total if wanted < limits.max_connections() => {
                    shared.meters.refused_in_all.increment(1);
                    tracing::warn!(connections = wanted, "a connection is refused: memory.budget.bytes allows no more");
                }
                ExceededLimit::Total => {
                    shared.meters.refused_in_all.increment(1);
                    tracing::warn!(%client, "a connection is refused: max.connections is reached");
                }
                ExceededLimit::PerAddress => {
                    shared.meters.refused_per_ip.increment(1);
                    tracing::warn!(%client, "a connection is refused: its address has reached max.connections.per.ip");
                }
            }
            return Ok(());
        }
    };
    shared.share_descriptors();
    // Disable Nagle's algorithm: each response is written whole, so waiting for more data would only add latency.
    stream.set_nodelay(true)?;
    let stream = stream.into_std()?;
    let hang_up = shared.clients.hang_ups.add(&stream)?;
    let is_open = security.protocol == SecurityProtocol::Plaintext;
    // Unauthenticated clients get half of this, so they leave a quarter of the free places to newcomers.
    let free = places.size().saturating_sub(places.used());
    let connections = [places.size().min(free + free / 2), limits.max_connections_per_ip()];
    let unauthenticated_client =
        (!is_open).then(|| shared.clients.unauthenticated_clients.admit(client.ip(), connections));
    let accepted = AcceptedSocket {
        stream,
        client,
        listener: Arc::clone(name),
        security: security.clone(),
        unauthenticated_client,
        permit,
        hang_up,
    };
    shared.meters.connections_accepted.increment(1);
    let arbiter = shared.arbiters.least_loaded();
    shared.arbiters.inbox(arbiter).send(ArbiterMessage::Accept(Box::new(accepted)));
    Ok(())
}
