//! The thread that accepts the connections of the HTTP interface, and passes them to the HTTP library.
//!
//! The library's own server stops accepting when its connections are used up. A few hundred stalled TLS handshakes
//! would then keep everybody out, health probes included. This server closes one of those connections instead.

mod accept;
mod connection;
mod handshake;
mod heads;

use std::io;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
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
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::time::timeout;

pub use connection::Connection;
use connection::{AnswerBody, ConnectionStream};

/// The time that a client has to send the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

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
    runtime: Handle,
}

/// The running servers of a broker. They stop when this value is dropped.
#[derive(Debug)]
pub struct Servers(pub(crate) Vec<Server>);

impl Servers {
    /// The runtimes of their threads.
    #[must_use]
    pub fn runtimes(&self) -> Vec<Handle> {
        self.0.iter().map(|server| server.runtime.clone()).collect()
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
        let sockets: io::Result<Vec<_>> = sockets.iter().map(TcpListener::try_clone).collect();
        let sockets = sockets.map_err(StartError::Thread)?;
        Self::spawn("http", move |stopping| Ok(serve(Acceptor::new(&sockets)?, options, routes, stopping)))
    }

    /// Starts only a thread, which runs `work`. That gets a future that completes at the stop, and the stop waits for
    /// its end.
    pub(super) fn without_socket<F: Future<Output = ()>>(
        name: &str,
        work: impl FnOnce(LocalBoxFuture<'static, ()>) -> F + Send + 'static,
    ) -> Result<Self, StartError> {
        Self::spawn(name, |stopping| Ok(async { work(Box::pin(stopped(stopping))).await }))
    }

    /// Starts a thread that runs the future from `prepare`. Waits until the thread has its descriptors, so that a
    /// broker never runs without it.
    fn spawn<F: Future<Output = ()>>(
        name: &str,
        prepare: impl FnOnce(watch::Receiver<bool>) -> io::Result<F> + Send + 'static,
    ) -> Result<Self, StartError> {
        let (stop, stopping) = watch::channel(false);
        let (report, outcome) = mpsc::sync_channel(1);
        let run = move || {
            let prepared = system().and_then(|system| {
                let work = system.block_on(async { prepare(stopping.clone()) })?;
                Ok((system, work))
            });
            match prepared {
                Ok((system, work)) => {
                    drop(report.send(Ok(system.runtime().tokio_runtime().handle().clone())));
                    system.block_on(work);
                    // The stop must not wait for the runtime, whose blocking tasks may hang on the disk.
                    drop(stopping);
                }
                Err(error) => drop(report.send(Err(error))),
            }
        };
        millrace_server::metrics::spawn(name, run).map_err(StartError::Thread)?;
        let runtime = outcome.recv().map_err(io::Error::other).flatten().map_err(StartError::Thread)?;
        Ok(Self { stop, runtime })
    }
}

/// Creates the system of this thread. `System::new` would panic if the process has no free descriptor.
fn system() -> io::Result<actix_rt::SystemRunner> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    Ok(actix_rt::System::with_tokio_rt(|| runtime))
}

async fn serve(
    listener: Acceptor,
    options: Options,
    routes: Box<dyn FnOnce(&mut ServiceConfig) + Send>,
    stopping: watch::Receiver<bool>,
) {
    match answerer(routes, stopping.clone()).await {
        Ok(answer) => accept::run(listener, Rc::new(options), Rc::new(answer), stopped(stopping)).await,
        Err(error) => tracing::error!(%error, "the admin interface has stopped"),
    }
}

/// Returns the function that serves `routes` on one connection.
async fn answerer(
    routes: Box<dyn FnOnce(&mut ServiceConfig) + Send>,
    stopping: watch::Receiver<bool>,
) -> io::Result<impl Fn(ConnectionStream) -> accept::ConnectionTask> {
    let app = App::new().configure(routes).wrap_fn(|request, routes| {
        let running = request.conn_data::<Rc<Connection>>().map(Connection::begin_request);
        let answer = routes.call(request);
        async { Ok(answer.await?.map_body(|_, body| AnswerBody { body, _request: running })) }
    });
    let factory = HttpService::build()
        // The library would also time the next head while a request runs. After an empty line behind a body, it would
        // then answer 408 to a write that succeeds. So the first head is timed below, and `ConnectionStream` times
        // the later ones.
        .client_request_timeout(Duration::ZERO)
        .keep_alive(IDLE_TIMEOUT)
        .client_disconnect_timeout(CLOSE_TIMEOUT)
        .graceful_shutdown_signal(move || stopped(stopping.clone()))
        .on_connect_ext(|wire: &ConnectionStream, data| drop(data.insert(Rc::clone(&wire.connection))))
        .finish(map_config(app, |()| AppConfig::default()));
    let service = factory.new_service(()).await.map_err(|()| io::Error::other("its routes cannot be built"))?;
    Ok(move |wire: ConnectionStream| -> accept::ConnectionTask {
        let connection = Rc::clone(&wire.connection);
        let answering = service.call((wire, actix_http::Protocol::Http1, None));
        Box::pin(async move {
            tokio::select! {
                biased;
                _ = answering => {}
                Err(_) = timeout(HEAD_TIMEOUT, connection.request_begun.notified()) => {}
            }
        })
    })
}

async fn stopped(mut stopping: watch::Receiver<bool>) {
    let _dropped = stopping.wait_for(|stop| *stop).await.is_err();
}

#[cfg(test)]
mod tests {
    use actix_web::HttpResponse;
    use actix_web::web::{Bytes, to};
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use tokio::time::{Instant, sleep};

    use super::*;

    #[test]
    fn a_thread_that_cannot_prepare_fails_the_start() {
        let failed = Server::spawn("http", |_| Err::<std::future::Ready<()>, _>(io::Error::other("no descriptor")));
        assert!(matches!(failed, Err(StartError::Thread(cause)) if cause.to_string() == "no descriptor"));
    }

    /// Connects to a server whose route `/slow` takes 20 s. `/stream` takes as long for its body, and the answer of
    /// `/large` does not fit into the connection.
    async fn connect() -> DuplexStream {
        let (stop, stopping) = watch::channel(false);
        let (client, server) = tokio::io::duplex(1_024);
        let slow = async || {
            sleep(Duration::from_secs(20)).await;
            "done"
        };
        let body = move || async move { Ok::<_, io::Error>(Bytes::from(slow().await)) };
        let stream = move || async move { HttpResponse::Ok().streaming(futures_util::stream::once(body())) };
        let large = async || format!("{:>5000}", "done");
        let routes = move |config: &mut ServiceConfig| {
            config.route("/slow", to(slow)).route("/stream", to(stream)).route("/large", to(large));
        };
        let answer = answerer(Box::new(routes), stopping).await.unwrap();
        let connection = Rc::new(Connection::new([127, 0, 0, 1].into()));
        let answering = answer(ConnectionStream::new(Box::new(server), connection, false));
        actix_rt::spawn(async move {
            answering.await;
            drop(stop);
        });
        client
    }

    /// Sends `request`. Returns all that the server answers, and the seconds until it closes the connection.
    async fn exchange(request: &str) -> (String, u64) {
        let mut client = connect().await;
        let began = Instant::now();
        let mut response = String::new();
        client.write_all(request.as_bytes()).await.unwrap();
        timeout(Duration::from_secs(60), client.read_to_string(&mut response)).await.unwrap().unwrap();
        (response, began.elapsed().as_secs())
    }

    #[actix_web::test]
    async fn an_idle_connection_is_closed_after_twelve_seconds() {
        tokio::time::pause();
        for next in ["", "GET / HT"] {
            let (response, seconds) = exchange(&format!("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n{next}")).await;
            assert!(response.starts_with("HTTP/1.1 404"), "{next:?}: {response}");
            assert!((11..13).contains(&seconds), "{next:?}: {seconds}");
        }
    }

    #[actix_web::test]
    async fn a_connection_without_a_whole_first_head_is_closed_after_five_seconds() {
        tokio::time::pause();
        for request in ["", "GET / HT"] {
            assert_eq!(exchange(request).await, (String::new(), 5), "{request:?}");
        }
    }

    #[actix_web::test]
    async fn the_start_of_another_head_does_not_end_a_running_request() {
        tokio::time::pause();
        for next in ["\r\n", "GET / HT"] {
            let (response, _) = exchange(&format!("GET /slow HTTP/1.1\r\nHost: localhost\r\n\r\n{next}")).await;
            assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("done"), "{next:?}: {response}");
        }
    }

    #[actix_web::test]
    async fn a_later_head_that_arrives_byte_by_byte_is_cut_off() {
        tokio::time::pause();
        let mut client = connect().await;
        let began = Instant::now();
        client.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\nGET /").await.unwrap();
        while client.write_all(b"a").await.is_ok() && began.elapsed().as_secs() < 60 {
            sleep(Duration::from_secs(1)).await;
        }
        assert!((17..20).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    }

    #[actix_web::test]
    async fn a_head_is_in_time_while_the_previous_answer_is_not_sent() {
        tokio::time::pause();
        for path in ["/slow", "/stream", "/large"] {
            let mut client = connect().await;
            client.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes()).await.unwrap();
            let mut response = Vec::new();
            for _ in 0..19 {
                sleep(Duration::from_secs(1)).await;
                let _part = (&mut client).take(200).read_to_end(&mut response).now_or_never();
            }
            client.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
            client.read_to_end(&mut response).await.unwrap();
            let response = String::from_utf8(response).unwrap();
            assert!(response.contains("done") && response.contains("HTTP/1.1 404"), "{path}: {response}");
        }
    }
}
