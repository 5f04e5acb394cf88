//! Starts the server and its HTTP interface together.

use millrace_http::{Port, Server, waiting};
use millrace_server::config::Config;
use millrace_server::error::StartError;
use millrace_server::life::banner;
use millrace_server::life::shutdown::Running;
use millrace_server::life::start::Bound;
use millrace_server::logging::Filter;
use millrace_server::metrics::Recorder;

/// A broker that serves clients.
pub(crate) struct Started {
    pub(crate) running: Running,
    pub(crate) http: Option<Server>,
    /// The broker's addresses, and commands to try.
    pub(crate) banner: String,
    pub(crate) addresses: Addresses,
}

/// The addresses of a broker, with the ports that were bound.
#[derive(Debug)]
pub(crate) struct Addresses {
    pub(crate) listeners: Vec<String>,
    pub(crate) admin: Option<String>,
    pub(crate) peer: Option<String>,
}

pub(crate) async fn start(
    mut config: Config,
    recorder: &Recorder,
    filter: Option<Filter>,
) -> Result<Started, StartError> {
    let bound = Bound::new(&config)?;
    let admin = Port::bind(&config, &banner::host_name())?;
    let member = waiting::answer_during(admin.as_ref(), bound.enter(&mut config)).await?;
    let opened = member.open(&config, recorder, filter)?;
    let serve = |port| millrace_http::start(port, &opened.running.shared, recorder.handle());
    let http = admin.as_ref().map(serve).transpose()?;
    let addresses = Addresses {
        listeners: opened.listeners().iter().map(|one| one.dialed()).collect(),
        admin: admin.as_ref().map(|port| port.url.clone()),
        peer: opened.peer().map(ToString::to_string),
    };
    let (running, banner) = opened.serve(&config, admin.as_ref().map(|port| &*port.url)).await;
    Ok(Started { running, http, banner, addresses })
}

pub(crate) async fn stop_http(http: Option<Server>) {
    if let Some(http) = http {
        http.stop().await;
    }
}
