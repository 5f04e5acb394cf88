//! Starts the server and its HTTP interface together.

use millrace_http::{Port, Server, waiting};
use millrace_server::config::Config;
use millrace_server::error::StartError;
use millrace_server::life::banner;
use millrace_server::life::shutdown::Running;
use millrace_server::life::start::Bound;
use millrace_server::logging::Filter;

/// A broker that serves clients.
pub(crate) struct Started {
    pub(crate) running: Running,
    pub(crate) http: Option<Server>,
    /// The broker's addresses, and commands to try.
    pub(crate) banner: String,
}

pub(crate) async fn start(mut config: Config, filter: Filter) -> Result<Started, StartError> {
    let bound = Bound::new(&config)?;
    let admin = Port::bind(&config, &banner::host_name())?;
    let member = waiting::answer_during(admin.as_ref(), bound.enter(&mut config)).await?;
    let opened = member.open(&config, filter)?;
    let serve = |port| millrace_http::start(port, &opened.running.shared, opened.recorder.clone());
    let http = admin.as_ref().map(serve).transpose()?;
    let (running, banner) = opened.serve(&config, admin.as_ref().map(|port| &*port.url)).await;
    Ok(Started { running, http, banner })
}

pub(crate) async fn stop_http(http: Option<Server>) {
    if let Some(http) = http {
        http.stop().await;
    }
}
