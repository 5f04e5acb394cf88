//! `millrace serve`: runs a broker.

use clap::Args;
use millrace_metadata::config::{
    ADMIN_LISTENER, ADMIN_OPEN, ADVERTISED_LISTENERS, CLUSTER_FILE, CLUSTER_JOIN, LISTENERS, LOG_DIR, NODE_ID,
    PEER_LISTENER, SECURITY_DIR,
};
use millrace_server::config::{self, Config, Flags};
use millrace_server::error::StartError;

use super::CliResult;

/// A function that runs a broker until it ends.
pub(super) type RunBroker = fn(Config) -> Result<(), StartError>;

/// Flags of `serve`. They override the environment (`MILLRACE_NUM_PARTITIONS` for `num.partitions`), which overrides
/// the file.
#[derive(Debug, Default, Args)]
pub struct ServeArgs {
    /// Address to listen on, as host:port or NAME://host:port; port 0 selects a free port. May be repeated [default:
    /// 127.0.0.1:9092].
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Vec<String>,
    /// Address that clients connect to, one per listener name [default: the bound address].
    #[arg(long, value_name = "ADDRESS")]
    pub advertise: Vec<String>,
    /// Address of the HTTP admin interface, loopback only unless it has a login; empty turns it off [default:
    /// 127.0.0.1:9644].
    #[arg(long, value_name = "ADDRESS")]
    pub admin: Option<String>,
    /// The data directory [default: ./millrace-data].
    #[arg(long, value_name = "DIRECTORY")]
    pub data_dir: Option<String>,
    /// Peer addresses of other brokers, as host:port, or host for port 9792. A new broker joins their cluster, or
    /// founds one with them if all are new. May be repeated.
    #[arg(long, value_name = "ADDRESS[,...]")]
    pub join: Vec<String>,
    /// Id of the broker in its cluster [default: the stored id; 1 alone, the next free id when joining].
    #[arg(long, value_name = "NUMBER")]
    pub broker_id: Option<String>,
    /// A TOML file that lists the brokers which found the cluster.
    #[arg(long, value_name = "FILE")]
    pub cluster_file: Option<String>,
    /// Address to bind for connections from other brokers, as host:port; `off` opens none [default: as in the cluster
    /// file, or the host of --listen with port 9792 or a free one].
    #[arg(long, value_name = "ADDRESS")]
    pub peer: Option<String>,
    /// This broker's folder from `millrace secure`: switches on TLS, logins and ACLs for every interface.
    #[arg(long, value_name = "DIRECTORY")]
    pub secure: Option<String>,
    /// For development: lets other machines use the console and the HTTP interface without a login, by default at
    /// 0.0.0.0:9644. New groups do not wait for further members.
    #[arg(long)]
    pub dev: bool,
    /// A file with configuration keys: TOML, or the server.properties of a Kafka broker.
    #[arg(long, value_name = "FILE", env = "MILLRACE_CONFIG")]
    pub config: Option<String>,
    /// Any configuration key, as num.partitions=3. May be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

impl ServeArgs {
    pub(super) fn flags(&self) -> Result<Flags, String> {
        let mut values = Vec::new();
        let lists = [
            ("--listen", LISTENERS.name, &self.listen),
            ("--advertise", ADVERTISED_LISTENERS.name, &self.advertise),
            ("--join", CLUSTER_JOIN.name, &self.join),
        ];
        for (flag, key, list) in lists {
            if !list.is_empty() {
                values.push((flag, key.to_owned(), list.join(",")));
            }
        }
        let single = [
            ("--admin", ADMIN_LISTENER.name, &self.admin),
            ("--data-dir", LOG_DIR.name, &self.data_dir),
            ("--broker-id", NODE_ID.name, &self.broker_id),
            ("--cluster-file", CLUSTER_FILE.name, &self.cluster_file),
            ("--peer", PEER_LISTENER.name, &self.peer),
            ("--secure", SECURITY_DIR.name, &self.secure),
        ];
        for (flag, key, value) in single {
            if let Some(value) = value {
                values.push((flag, key.to_owned(), value.clone()));
            }
        }
        if self.dev {
            values.push(("--dev", ADMIN_OPEN.name.to_owned(), "true".to_owned()));
        }
        for pair in &self.set {
            // The text after a mistyped separator may be a password, so the error quotes only the key.
            let quoted = pair.split([':', ' ']).next().unwrap_or_default();
            let (key, value) =
                pair.split_once('=').ok_or_else(|| format!("flag --set: `{quoted}` is not KEY=VALUE"))?;
            values.push(("--set", key.trim().to_owned(), value.trim().to_owned()));
        }
        // Treat an empty file name as not given, since Docker Compose passes unset variables as empty ones.
        let config = self.config.as_deref().filter(|file| !file.is_empty()).map(config::expand).transpose()?;
        Ok(Flags { config: config.map(Into::into), values })
    }
}

/// Runs a broker until a signal stops it.
///
/// # Errors
/// The configuration is invalid, or the broker cannot start.
pub(super) fn run(args: &ServeArgs, broker: RunBroker) -> CliResult {
    let config = Config::load(&args.flags()?, config::variables())?;
    broker(config)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use millrace_metadata::config::GROUP_INITIAL_REBALANCE_DELAY_MS;

    use super::*;

    #[test]
    fn dev_removes_the_rebalance_delay_unless_it_is_set() {
        for (dev, set, expected) in [(false, "", 3_000), (true, "", 0), (true, "7", 7)] {
            let variables = [("MILLRACE_GROUP_INITIAL_REBALANCE_DELAY_MS".to_owned(), set.to_owned())];
            let flags = ServeArgs { dev, ..ServeArgs::default() }.flags().unwrap();
            let config = Config::load(&flags, variables.into_iter()).unwrap();
            assert_eq!(config.broker.get(GROUP_INITIAL_REBALANCE_DELAY_MS), expected);
        }
    }
}
