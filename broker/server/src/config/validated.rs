//! The validated configuration of a broker process, and the flags that go into it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use millrace_metadata::config::{
    ADMIN_LISTENER, ADMIN_SECURITY_PROTOCOL, ADVERTISED_LISTENERS, BROKER_RACK, BrokerConfig, CLUSTER_FILE, CLUSTER_ID,
    CLUSTER_KEY_FILE, INITIAL_TOPICS, LISTENERS, LOG_DIR, LOG_LEVEL, MONITORING_LISTENER, NUM_NETWORK_THREADS,
    PEER_SSL_KEYSTORE_LOCATION, REMOTE_STORE_URL, SCHEMA_REGISTRY_LISTENER, SECURITY_DIR,
};

use super::kafka_security::Jaas;
use super::keys::Keys;
use super::layers::Values;
use super::listeners::{self, Advertised};
use super::members::Members;
use super::peering::PeerConfig;
use super::{admin, cluster_file, id, kafka_variables, logins, store};
use crate::error::StartError;
use crate::logging;
use crate::net::address::ListenerAddress;
use crate::net::bind::Twin;
use crate::tls::peer_certificates::PeerCertificates;

/// The default number of arbiters (threads that serve connections and partitions). With more than two CPU cores, some
/// are left for storage threads, the admin interface and the kernel's network work.
pub(super) const fn default_arbiters(cores: usize) -> usize {
    match cores {
        0..=2 => cores,
        3..=15 => cores - 1,
        16..=47 => cores - 2,
        _ => cores - 4,
    }
}

/// The settings from command-line flags; all others come from the file and the environment.
#[derive(Debug, Clone, Default)]
pub struct Flags {
    /// `--config`: the file.
    pub config: Option<PathBuf>,
    /// Configuration keys set by their own flag or by `--set`, as (flag, key, value).
    pub values: Vec<(&'static str, String, String)>,
}

/// The validated configuration of a broker process.
#[derive(Debug, Clone)]
pub struct Config {
    /// All configuration keys that are set explicitly.
    pub broker: BrokerConfig,
    /// The addresses to bind.
    pub listeners: Vec<ListenerAddress>,
    /// The protocol and the certificates of each listener, by its name.
    pub(super) listener_security: std::collections::BTreeMap<String, crate::tls::ListenerSecurity>,
    /// The addresses advertised to clients.
    pub advertised: Advertised,
    /// Address of the HTTP interface; `None` if it is disabled.
    pub admin: Option<SocketAddr>,
    /// The protection of the HTTP interface.
    pub admin_protocol: millrace_types::SecurityProtocol,
    /// Address of the schema registry alone, with the protection of the HTTP interface; `None` if it is disabled.
    pub registry: Option<SocketAddr>,
    /// Address for probes and metrics; `None` if it is disabled.
    pub monitoring: Option<SocketAddr>,
    /// The keys of the listeners whose host the user has not chosen, so that they get both loopback addresses.
    pub default_hosts: std::collections::BTreeSet<&'static str>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Threads that serve connections and partitions.
    pub arbiters: usize,
    /// The brokers of the cluster file; `None` without one.
    pub members: Option<Members>,
    /// The broker's address for other brokers, the addresses in `cluster.join`, and its role.
    pub peering: PeerConfig,
    /// The keys of `cluster.key.file`.
    pub keys: Keys,
    /// The operator's certificate and CAs for TLS between brokers; `None` if they are derived from the keys.
    pub(crate) peer_certificates: Option<std::sync::Arc<PeerCertificates>>,
    /// The result of Kafka's JAAS settings.
    pub(crate) jaas: Jaas,
    /// Whether the seeds follow from a file for Kafka or from ZooKeeper, which release 0.1.3 did not ask.
    pub(crate) has_implied_seeds: bool,
    /// Warnings about settings that have no effect. Each says where the setting was made and why it is ignored.
    pub notices: Vec<String>,
    /// The names of Kafka's environment variables that set a key.
    pub(crate) kafka_variables: std::collections::BTreeSet<String>,
}

fn default_hosts(values: &Values, broker: &BrokerConfig) -> std::collections::BTreeSet<&'static str> {
    let set_at = values.location(LISTENERS.name);
    // A security folder sets the key, to change only the protocol of its default.
    let of_kafka = (set_at.is_none() || set_at == values.location(SECURITY_DIR.name)).then_some(LISTENERS.name);
    let of_http = [ADMIN_LISTENER, SCHEMA_REGISTRY_LISTENER, MONITORING_LISTENER].into_iter();
    let of_http = of_http.filter(|key| broker.configured(*key).is_none_or(admin::leaves_host_open));
    of_http.map(|key| key.name).chain(of_kafka).collect()
}

impl Config {
    /// The further address of one of the `listeners`. Two listeners may share a port, with one family each.
    pub(crate) fn twin_of(&self, listener: &ListenerAddress) -> Twin {
        if listener.port != 0 && self.listeners.iter().filter(|other| other.port == listener.port).count() > 1 {
            return Twin::Never;
        }
        Twin::of_host(&listener.host, self.default_hosts.contains(LISTENERS.name))
    }

    /// Validates the values together. On errors, records them in `values` and returns `None`.
    pub(super) fn new(values: &mut Values) -> Option<Self> {
        let broker = values.together();
        let members = values.noted(CLUSTER_FILE, cluster_file::members(&broker));
        let listeners = values.noted(LISTENERS, listeners::bound(&broker));
        let security = listeners.as_deref().and_then(|all| values.noted(LISTENERS, listeners::security(&broker, all)));
        let advertised = listeners.as_deref().map(|listeners| Advertised::new(&broker, listeners));
        let advertised = advertised.and_then(|advertised| values.noted(ADVERTISED_LISTENERS, advertised));
        let admin_protocol = values.noted(ADMIN_SECURITY_PROTOCOL, admin::protocol(&broker));
        logins::check_all(values, &broker, security.iter().flatten().map(|(name, one)| (name.as_str(), one.protocol)));
        let [admin, registry] = [ADMIN_LISTENER, SCHEMA_REGISTRY_LISTENER]
            .map(|key| admin_protocol.and_then(|one| values.noted(key, admin::address(&broker, key, one))));
        let monitoring = values.noted(MONITORING_LISTENER, admin::monitoring(&broker));
        values.noted(CLUSTER_ID, id::check_cluster_id(&broker));
        values.noted(INITIAL_TOPICS, millrace_metadata::initial_topics(&broker).map_err(StartError::Contradiction));
        let keys = values.noted(CLUSTER_KEY_FILE, Keys::of(&broker));
        let peer_certificates = values.noted(PEER_SSL_KEYSTORE_LOCATION, PeerCertificates::load(&broker));
        let level = logging::check(&broker.get(LOG_LEVEL));
        values.noted(LOG_LEVEL, level);
        let members = members?;
        let peering = PeerConfig::new(values, &broker, members.as_ref());
        let broker = values.noted(BROKER_RACK, id::with_rack(broker, members.as_ref()))?;
        let is_alone = members.is_none() && peering.as_ref().is_some_and(|peering| peering.seeds.is_empty());
        let broker = values.noted(REMOTE_STORE_URL, store::with_store(broker, is_alone))?;
        let broker = broker.with_memory(super::memory::available(Path::new("/")));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let arbiters = match usize::try_from(broker.get(NUM_NETWORK_THREADS)) {
            Ok(0) | Err(_) => default_arbiters(cores).max(1),
            Ok(threads) => threads,
        };
        Some(Self {
            default_hosts: default_hosts(values, &broker),
            admin: admin?,
            admin_protocol: admin_protocol?,
            registry: registry?,
            monitoring: monitoring?,
            data_dir: Path::new(&broker.get(LOG_DIR)).to_owned(),
            arbiters,
            members,
            peering: peering?,
            keys: keys?,
            peer_certificates: peer_certificates?,
            listeners: listeners?,
            listener_security: security?,
            advertised: advertised?,
            broker,
            jaas: Jaas::default(),
            has_implied_seeds: false,
            notices: values.notices.clone(),
            kafka_variables: kafka_variables::in_force(values),
        })
    }
}
