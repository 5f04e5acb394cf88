//! A configuration with its errors, the settings without effect, and the source of each value.

use millrace_metadata::config::{ADMIN_OPEN, CLUSTER_JOIN, Key, broker_keys, listener_key};

use super::kafka_security::KafkaSecurity;
use super::layers::{Origin, Values};
use super::{Config, Flags, access, admin, environment, file, kafka, kafka_addresses, kafka_variables};
use crate::error::StartError;

/// The result of reading the configuration.
#[derive(Debug)]
pub struct Report {
    /// The configuration; `None` when there are errors.
    pub config: Option<Config>,
    /// The errors that prevent the broker from starting, in the order in which their sources are read.
    pub faults: Vec<StartError>,
    /// Warnings about settings that have no effect. Each says where the setting was made and why it is ignored.
    pub notices: Vec<String>,
    /// Every key with its effective value, sorted by name; empty if there are errors.
    pub in_force: Vec<InForce>,
}

/// The effective value of one configuration key at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InForce {
    /// The key.
    pub key: String,
    /// The key's value; `None` for Kafka's null. The value of a sensitive key reads `[hidden]`.
    pub value: Option<String>,
    /// Where the key was set; `None` if it has its default.
    pub location: Option<String>,
}

impl Config {
    /// Loads the configuration from the file, the process's `environment` and the flags.
    ///
    /// # Errors
    /// Names every key, value and file that cannot be used.
    pub fn load(flags: &Flags, environment: impl Iterator<Item = (String, String)>) -> Result<Self, StartError> {
        let Report { config, faults, .. } = Report::new(flags, environment);
        config.ok_or_else(|| StartError::all(faults))
    }
}

impl Report {
    /// Reads the configuration from the file, the process's `environment` and the flags.
    #[must_use]
    pub fn new(flags: &Flags, environment: impl Iterator<Item = (String, String)>) -> Self {
        let mut values = Values::default();
        if let Some(path) = &flags.config {
            file::read(path, &mut values);
        }
        let environment = environment.collect();
        environment::read(&environment, flags, &mut values);
        for (flag, key, value) in &flags.values {
            values.set(key, value, format!("flag {flag}"), Origin::Flag);
        }
        kafka_variables::read(&environment, &mut values);
        let security = KafkaSecurity::take(&environment, &mut values);
        let has_own_seeds = values.location(CLUSTER_JOIN.name).is_some();
        kafka_addresses::find_peers(&mut values);
        kafka::settle(&mut values);
        kafka_addresses::complete_listeners(&mut values);
        admin::imply_open(&mut values);
        if flags.values.iter().any(|(flag, ..)| *flag == "--dev") {
            values.defaults.extend(admin::INITIAL_DELAYS.map(|delay| (delay.to_owned(), "0".to_owned())));
        }
        environment::apply_defaults(&mut values);
        super::security_dir::imply(&mut values);
        let jaas = security.apply(&mut values);
        let mut config = Config::new(&mut values);
        if let Some(config) = &mut config {
            config.jaas = jaas;
            config.has_implied_seeds =
                !has_own_seeds && values.location(CLUSTER_JOIN.name).and_then(kafka_variables::name_in).is_none();
            access::check(&mut values, config);
            values.noted(ADMIN_OPEN, config.check_open_interface());
        }
        let config = config.filter(|_| values.faults.is_empty());
        let in_force = config.as_ref().map(|config| in_force(config, &values)).unwrap_or_default();
        Self { config, faults: values.faults, notices: values.notices, in_force }
    }
}

fn in_force(config: &Config, values: &Values) -> Vec<InForce> {
    let shown = |key: &Key, value: String| if key.sensitive { "[hidden]".to_owned() } else { value };
    let row = |key: &'static Key| {
        let synonyms = key.synonyms.iter().map(|synonym| synonym.name);
        let location = std::iter::once(key.name).chain(synonyms).find_map(|name| values.location(name));
        let value = config.broker.value(key).map(|value| shown(key, value));
        InForce { key: key.name.to_owned(), value, location: location.map(str::to_owned) }
    };
    let of_listener = |(name, value): (&str, &str)| {
        let value = Some(shown(listener_key(name)?.1, value.to_owned()));
        Some(InForce { key: name.to_owned(), value, location: values.location(name).map(str::to_owned) })
    };
    let mut rows: Vec<InForce> = broker_keys().map(row).chain(config.broker.iter().filter_map(of_listener)).collect();
    rows.sort_by(|one, other| one.key.cmp(&other.key));
    rows
}
