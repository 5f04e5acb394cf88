//! Starts the server and its HTTP interface together.

use millrace_http::{Ports, Servers, waiting};
use millrace_node::fault::Faults;
use millrace_server::config::Config;
use millrace_server::error::StartError;
use millrace_server::life::shutdown::RunningBroker;
use millrace_server::life::start::BoundBroker;
use millrace_server::logging::Filter;
use millrace_server::metrics::Recorder;

use crate::apps;

/// A broker that serves clients.
pub(crate) struct Started {
    pub(crate) running: RunningBroker,
    pub(crate) http: Servers,
    /// The broker's addresses, and commands to try.
    pub(crate) banner: String,
    pub(crate) addresses: Addresses,
}

/// The addresses of a broker, with the ports that were bound.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    pub(crate) listeners: Vec<String>,
    pub(crate) admin: Option<String>,
    pub(crate) registry: Option<String>,
    pub(crate) peer: Option<String>,
}

pub(crate) async fn start(
    mut config: Config,
    recorder: &Recorder,
    filter: Option<Filter>,
    faults: Option<Faults>,
) -> Result<Started, StartError> {
    let bound = BoundBroker::new(&config)?;
    let ports = Ports::bind(&config)?;
    let urls = ports.urls();
    let member = waiting::answer_during(&ports, bound.enter(&mut config)).await;
    let opened = member.and_then(|member| member.open(&config, recorder, filter));
    let opened = opened.map_err(|error| error.with_way_on(&config.absolute_data_dir()))?;
    if let Some(faults) = faults {
        opened.running.shared.node.faults.get_or_init(|| faults);
    }
    let http = millrace_http::start(&config, &ports, &opened.running.shared, recorder.handle(), apps::routes())?;
    let url = |wanted: &str| urls.iter().find(|(name, _)| *name == wanted).map(|(_, url)| (*url).to_owned());
    let addresses = Addresses {
        listeners: opened.listeners().iter().map(|one| one.dialed()).collect(),
        admin: url("admin"),
        registry: url("registry"),
        peer: opened.peer().map(ToString::to_string),
    };
    let (running, banner) = opened.serve(&config, &urls).await;
    Ok(Started { running, http, banner, addresses })
}
