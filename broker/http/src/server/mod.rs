//! The thread that accepts the connections of the HTTP interface, and passes them to the HTTP library.
//!
//! The library's own server stops accepting when its connections are used up. A few hundred stalled TLS handshakes
//! would then keep everybody out, health probes included. This server closes one of those connections instead.

mod accept;
mod connection;
mod handshake;
mod heads;

use std::net::TcpListener;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix_http::HttpService;
use actix_service::{Service, ServiceFactory, map_config};
use actix_web::App;
use actix_web::dev::AppConfig;
use actix_web::web::ServiceConfig;
use futures_util::future::LocalBoxFuture;
use millrace_server::error::StartError;
use millrace_server::net::bind::Acceptor;
use millrace_server::state::ServerState;
use millrace_server::tls::ServerTls;
use tokio::runtime::Handle;
use tokio::sync::watch;

pub use connection::Connection;
use connection::ConnectionStream;

/// The time limit for the headers of a connection's first request.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an idle connection stays open. A request that crosses the close fails, so this is above the 5 s for which
/// many clients reuse a connection, and is no usual interval of polling. It is short, since new connections may wait.
const IDLE_TIMEOUT: Duration = Duration::from_secs(12);

/// The time limit for closing a connection in order.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings of a server.
pub(super) struct Options {
    pub(super) tls: Option<Arc<ServerTls>>,
    /// The most open connections.
    pub(super) connections_max: usize,
    /// If set, pipelining is bounded, and at the limit a new connection displaces an old one instead of waiting.
    pub(super) is_exposed: bool,
    /// The broker's state, for its audit log; `None` while the broker waits to join a cluster.
    pub(super) shared: Option<Arc<ServerState>>,
}

/// A running server. It stops when this value is dropped.
#[derive(Debug)]
pub(crate) struct Server {
    stop: watch::Sender<bool>,
    runtime: Arc<OnceLock<Handle>>,
}

/// The running servers of a broker. They stop when this value is dropped.
#[derive(Debug)]
pub struct Servers(pub(crate) Vec<Server>);

impl Servers {
    /// The runtimes of their threads.
    #[must_use]
    pub fn runtimes(&self) -> Vec<Handle> {
        self.0.iter().filter_map(|server| server.runtime.get().cloned()).collect()
    }

    /// Stops accepting, and gives pending requests a second.
    pub async fn stop(&self) {
        for server in &self.0 {
            server.stop.send_replace(true);
        }
        for server in &self.0 {
            server.stop.closed().await;
        }
    }
}

impl Server {
    /// Serves `routes` on bound sockets, with one thread of its own.
    pub(super) fn start(
        sockets: &[TcpListener],
        options: Options,
        routes: Box<dyn FnOnce(&mut ServiceConfig) + Send>,
    ) -> Result<Self, StartError> {
        let sockets: std::io::Result<Vec<_>> = sockets.iter().map(TcpListener::try_clone).collect();
        let sockets = sockets.map_err(StartError::Thread)?;
        let (stop, stopping) = watch::channel(false);
        let runtime = Arc::default();
        let own = Arc::clone(&runtime);
        let run = move || {
            if let Err(error) = system(&own).block_on(serve(sockets, options, routes, stopping)) {
                tracing::error!(%error, "the admin interface has stopped");
            }
        };
        millrace_server::metrics::spawn("http", run).map_err(StartError::Thread)?;
        Ok(Self { stop, runtime })
    }

    /// Starts only a thread, which runs `work`. That gets a future that completes at the stop, and the stop waits for
    /// its end.
    pub(super) fn without_socket<F: Future<Output = ()>>(
        name: &str,
        work: impl FnOnce(LocalBoxFuture<'static, ()>) -> F + Send + 'static,
    ) -> Result<Self, StartError> {
        let (stop, stopping) = watch::channel(false);
        let runtime = Arc::default();
        let own = Arc::clone(&runtime);
        let run = move || {
            let system = system(&own);
            system.block_on(work(Box::pin(stopped(stopping.clone()))));
            // The stop must not wait for the runtime, whose blocking tasks may hang on the disk.
            drop(stopping);
        };
        millrace_server::metrics::spawn(name, run).map_err(StartError::Thread)?;
        Ok(Self { stop, runtime })
    }
}

/// Creates the system of this thread, and notes its `runtime`.
fn system(runtime: &OnceLock<Handle>) -> actix_rt::SystemRunner {
    let system = actix_rt::System::new();
    runtime.get_or_init(|| system.runtime().tokio_runtime().handle().clone());
    system
}

async fn serve(
    sockets: Vec<TcpListener>,
    options: Options,
    routes: Box<dyn FnOnce(&mut ServiceConfig) + Send>,
    stopping: watch::Receiver<bool>,
) -> std::io::Result<()> {
    let answer = answerer(routes, stopping.clone()).await?;
    let listener = Acceptor::new(&sockets)?;
    drop(sockets);
    accept::run(listener, Rc::new(options), Rc::new(answer), stopped(stopping.clone())).await;
    Ok(())
}

/// Returns the function that serves `routes` on one connection.
async fn answerer(
    routes: Box<dyn FnOnce(&mut ServiceConfig) + Send>,
    stopping: watch::Receiver<bool>,
) -> std::io::Result<impl Fn(ConnectionStream) -> accept::ConnectionTask> {
    let app = App::new().configure(routes).wrap_fn(|request, routes| {
        request.conn_data::<Rc<Connection>>().into_iter().for_each(|connection| connection.begin_request());
        routes.call(request)
    });
    let factory = HttpService::build()
        .client_request_timeout(FIRST_REQUEST_TIMEOUT)
        .keep_alive(IDLE_TIMEOUT)
        .client_disconnect_timeout(CLOSE_TIMEOUT)
        .graceful_shutdown_signal(move || stopped(stopping.clone()))
        .on_connect_ext(|wire: &ConnectionStream, data| drop(data.insert(Rc::clone(&wire.connection))))
        .finish(map_config(app, |()| AppConfig::default()));
    let service = factory.new_service(()).await.map_err(|()| std::io::Error::other("its routes cannot be built"))?;
    Ok(move |wire: ConnectionStream| -> accept::ConnectionTask {
        let answering = service.call((wire, actix_http::Protocol::Http1, None));
        Box::pin(async { drop(answering.await) })
    })
}

async fn stopped(mut stopping: watch::Receiver<bool>) {
    let _dropped = stopping.wait_for(|stop| *stop).await.is_err();
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[actix_web::test]
    async fn an_idle_connection_is_closed_after_twelve_seconds() {
        tokio::time::pause();
        let (_stop, stopping) = watch::channel(false);
        let (mut client, server) = tokio::io::duplex(1_024);
        let answer = answerer(Box::new(|_| {}), stopping).await.unwrap();
        actix_rt::spawn(answer(ConnectionStream::new(
            Box::new(server),
            Rc::new(Connection::new([127, 0, 0, 1].into())),
            false,
        )));
        let began = tokio::time::Instant::now();
        let mut response = String::new();
        client.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        tokio::time::timeout(Duration::from_secs(60), client.read_to_string(&mut response)).await.unwrap().unwrap();
        assert!(response.starts_with("HTTP/1.1 404"), "{response}");
        assert!((11..13).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    }
}
