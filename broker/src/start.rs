//! Starts the server and its HTTP interface together.

use std::sync::Arc;

use millrace_http::{Ports, Servers, Services, waiting};
use millrace_metadata::application::Missing;
use millrace_metadata::config::Application;
use millrace_node::fault::Faults;
use millrace_server::config::Config;
use millrace_server::error::StartError;
use millrace_server::life::shutdown::RunningBroker;
use millrace_server::life::start::BoundBroker;
use millrace_server::logging::Filter;
use millrace_server::metrics::Recorder;
use millrace_server::state::ServerState;

use crate::apps;

/// A broker that serves clients.
pub(crate) struct Started {
    pub(crate) running: RunningBroker,
    pub(crate) http: Servers,
    /// The broker as a caller of its services.
    pub(crate) services: Services,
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

/// Starts a broker whose build lacks the applications `missing`.
pub(crate) async fn start(
    mut config: Config,
    recorder: &Recorder,
    filter: Option<Filter>,
    faults: Option<Faults>,
    missing: &[Application],
) -> Result<Started, StartError> {
    Missing(missing).check_config(&config.broker).map_err(StartError::MissingApplication)?;
    let bound = BoundBroker::new(&config)?;
    let ports = Ports::bind(&config)?;
    let urls = ports.urls();
    // Entering a cluster builds the configuration anew from its keys.
    let fidelity = config.broker.fidelity().clone();
    let member = waiting::answer_during(&ports, bound.enter(&mut config, Missing(missing))).await;
    config.broker = config.broker.lacking(missing).with_fidelity(fidelity);
    let opened = member.and_then(|member| member.open(&config, recorder, filter));
    let opened = opened.map_err(|error| error.with_way_on(&config.absolute_data_dir()))?;
    if let Some(faults) = faults {
        opened.running.shared.node.faults.get_or_init(|| faults);
    }
    let (http, services) =
        millrace_http::start(&config, &ports, &opened.running.shared, recorder.handle(), apps::routes())?;
    let url = |wanted: &str| urls.iter().find(|(name, _)| *name == wanted).map(|(_, url)| (*url).to_owned());
    let addresses = Addresses {
        listeners: opened.listeners().iter().map(|one| one.dialed()).collect(),
        admin: url("admin"),
        registry: url("registry"),
        peer: opened.peer().map(ToString::to_string),
    };
    let (running, banner) = opened.serve(&config, &urls).await;
    // A broker that joins has learned the cluster's metadata only now.
    if let Err(cause) = Missing(missing).check_image(&running.shared.node.directory.image()) {
        running.stop(http.stop()).await;
        return Err(StartError::MissingApplication(cause));
    }
    if !missing.is_empty() {
        actix_rt::spawn(report_later_uses(&running.shared, missing.to_vec()));
    }
    Ok(Started { running, http, services, banner, addresses })
}

/// A broker of another build can begin to use an application. This one then goes on, since its stop would cost replicas.
fn report_later_uses(server: &ServerState, missing: Vec<Application>) -> impl Future<Output = ()> + use<> {
    let directory = Arc::clone(&server.node.directory);
    let mut images = server.image_published.subscribe();
    async move {
        let mut reported = None;
        while images.changed().await.is_ok() {
            let found = Missing(&missing).check_image(&directory.image()).err();
            if let Some(cause) = &found
                && found != reported
            {
                tracing::error!(%cause, "the cluster has begun to use an application; this broker will not start again");
            }
            reported = found;
        }
    }
}
