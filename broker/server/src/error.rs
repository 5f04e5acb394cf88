//! Errors that prevent a broker from starting, or make it exit.

use std::fmt::Write;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use millrace_metadata::ReplayError;
use millrace_metadata::application::MissingApplication;
use millrace_metadata::config::BrokerConfigErrors;
use millrace_node::journals::SalvageError;
use millrace_storage::wal::WalError;
use millrace_storage::{DataDirError, DiskError, JournalError};
use millrace_types::BrokerId;
use millrace_types::shell::fill;
use thiserror::Error;

use crate::net::address::AddressError;

const REMOVE_JOURNAL: &str = ". If the file is beyond repair, run `millrace restore declare DIR` on the data directory, \
    and remove the file. Its records are then fetched from other replicas; those of topics with one replica are lost";

/// An error that prevents a broker from starting, or makes it exit.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration file cannot be read.
    #[error("cannot read the configuration file {}", path.display())]
    ConfigFile {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The temporary data directory of a broker inside another program cannot be created.
    #[error("cannot create a temporary data directory")]
    TemporaryDirectory(#[source] io::Error),
    /// The configuration has several errors.
    #[error("the configuration has {} faults:{}", .0.len(), lines(.0))]
    Several(Vec<StartError>),
    /// The configuration file cannot be parsed, or has a value of a type that no configuration key accepts.
    #[error("{location}: {reason}")]
    ConfigSyntax {
        /// File, line and column.
        location: String,
        /// Why the file cannot be parsed.
        reason: String,
    },
    /// The file that names the brokers of the cluster cannot be read.
    #[error("`cluster.file`: cannot read {}", path.display())]
    ClusterFile {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The cluster id of the data directory differs from the one in the cluster file.
    #[error(
        "data directory {}: it belongs to cluster {found}, but `cluster.file` is of cluster {expected}: another \
         directory is needed, or another file", path.display()
    )]
    WrongCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster id stored in the data directory.
        found: String,
        /// The cluster id in the cluster file.
        expected: String,
    },
    /// The data directory belongs to a cluster member, but the broker was started without a cluster file.
    #[error(
        "data directory {}: its metadata are decided by broker(s) {}, and this is broker {me} without a cluster file: \
         start it with --cluster-file FILE and the --broker-id it had", path.display(), list(.deciders)
    )]
    NoClusterFile {
        /// The directory.
        path: PathBuf,
        /// The id of the broker being started.
        me: BrokerId,
        /// The brokers that vote on the metadata log, according to the data directory.
        deciders: Vec<BrokerId>,
    },
    /// `node.id` differs from the id with which the data directory has joined.
    #[error(
        "data directory {}: it belongs to broker {stored}, but `node.id` is {configured}: set it to {stored}, or use \
         another directory", path.display()
    )]
    WrongBroker {
        /// The directory.
        path: PathBuf,
        /// The id stored in the data directory.
        stored: BrokerId,
        /// The id in the configuration.
        configured: BrokerId,
    },
    /// The broker has its own cluster, which holds topics, but a seed (a broker named in `--join`) belongs to another
    /// cluster.
    #[error(
        "data directory {}: it holds the topics of cluster {own}, but the seed {seed} belongs to cluster {other}. Two \
         clusters cannot be merged: to join, start this broker on an empty directory or a new volume. To keep its \
         topics, take the other brokers out of `controller.quorum.voters`, --join or whichever setting lists them", path.display()
    )]
    SeedOfOtherCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster id stored in the data directory.
        own: String,
        /// The address of the seed.
        seed: String,
        /// The cluster id of the seed.
        other: String,
    },
    /// The data directory has topics and the same cluster id as a seed (a broker named in `--join`), but the seed does
    /// not know this broker. So the directory is a copy, or an outdated state.
    #[error(
        "data directory {}: it is a copy or an older state of a directory in the cluster of the seed {seed}. Join on an \
         empty directory", path.display()
    )]
    CopiedDirectory {
        /// The directory.
        path: PathBuf,
        /// The address of the seed.
        seed: String,
    },
    /// A journal has lost records, and no other broker has them.
    #[error(
        "data directory {dir}: {what}. No other broker has the lost records. Nothing was deleted: \
         {} with the rest", repair_advice(path), dir = path.display()
    )]
    DamagedJournal {
        /// The directory.
        path: PathBuf,
        /// The files and their faults.
        what: String,
    },
    /// A file of the data directory keeps the broker from starting.
    #[error("{source}. {way_on}")]
    File {
        /// The fault of the file.
        source: Box<StartError>,
        /// The remedy that the error names.
        way_on: String,
    },
    /// The journals cannot be judged or salvaged.
    #[error(transparent)]
    Salvage(#[from] SalvageError),
    /// The cluster does not admit the broker with its configuration.
    #[error("cannot join the cluster: {0}")]
    NotAdmitted(String),
    /// The data directory belongs to a broker that was removed from the cluster.
    #[error(
        "data directory {}: its broker was removed from the cluster, so its records are outdated. Nothing was deleted; \
         start on an empty directory to join again. If healing has removed it, it joins again by itself once it reaches \
         another broker", path.display()
    )]
    Removed {
        /// The directory.
        path: PathBuf,
    },
    /// The cluster has accepted another process on a copy of the data directory.
    #[error(
        "data directory {}: the cluster has accepted another broker process on a copy of it. Only one of the two may \
         run; start the other on an empty directory", path.display()
    )]
    Superseded {
        /// The directory.
        path: PathBuf,
    },
    /// A forced metadata log has given the broker's id to another data directory.
    #[error(
        "data directory {}: an operator has given this broker up by `millrace cluster force`, and another directory \
         runs under its id. This one is kept; start the broker on an empty directory and without that id", path.display()
    )]
    Replaced {
        /// The directory.
        path: PathBuf,
    },
    /// The process cannot replace itself.
    #[error("the data directory is now marked as restored, and the broker must be started again")]
    StartAgain(#[source] std::io::Error),
    /// A configuration key is unknown.
    #[error("{location}: there is no configuration key `{key}`{}", hint(.similar.as_deref()))]
    UnknownKey {
        /// Where the key was set.
        location: String,
        /// The key.
        key: String,
        /// An existing key with a similar name.
        similar: Option<String>,
    },
    /// A key has an invalid value.
    #[error("{location}: {source}")]
    InvalidValue {
        /// Where the value was set.
        location: String,
        /// Why the value is invalid.
        source: BrokerConfigErrors,
    },
    /// An address cannot be parsed.
    #[error("`{key}`: {source}")]
    Address {
        /// The configuration key that holds the address.
        key: &'static str,
        /// Why the address is invalid.
        source: AddressError,
    },
    /// The configuration or the cluster uses an application that this build lacks.
    #[error("{0}")]
    MissingApplication(MissingApplication),
    /// Settings contradict each other.
    #[error("{0}")]
    Contradiction(String),
    /// The key has an address other than loopback. That is refused unless the admin interface demands a login.
    #[error(
        "`{0}` is {1}: without a login, the admin interface listens on loopback addresses only \
         (127.0.0.1 or [::1]); set admin.security.protocol=SASL_SSL, or SSL with ssl.client.auth=required. For \
         probes and metrics set `monitoring.listener`, and for development use --dev"
    )]
    AdminNotLoopback(&'static str, SocketAddr),
    /// An address cannot be bound.
    #[error("cannot listen on {address}")]
    Bind {
        /// The address.
        address: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The data directory cannot be used.
    #[error("data directory {}: {source}", path.display())]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// Why the directory cannot be used.
        source: DataDirError,
    },
    /// The write-ahead log cannot be opened.
    #[error("the write-ahead log: {0}")]
    Wal(#[from] WalError),
    /// The shared journal cannot be replayed.
    #[error("the shared journal: {}{}", .0, if matches!(.0, JournalError::Corrupt { .. }) { REMOVE_JOURNAL } else { "" })]
    SharedJournal(#[source] JournalError),
    /// The metadata journal cannot be opened.
    #[error("the metadata journal: {0}")]
    Journal(#[from] JournalError),
    /// The metadata journal cannot be replayed.
    #[error("the metadata journal: {0}")]
    Replay(#[from] ReplayError),
    /// A disk operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The settings of the store are unusable.
    #[error(transparent)]
    Store(#[from] millrace_stores::OpenError),
    /// A thread cannot be started.
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
    /// The metrics recorder cannot be installed.
    #[error("metrics: {0}")]
    Metrics(String),
    /// Signals cannot be handled.
    #[error("cannot wait for signals")]
    Signals(#[source] io::Error),
    /// `log.level` is invalid.
    #[error("`log.level`: {0}")]
    LogFilter(String),
}

fn repair_advice(path: &Path) -> String {
    fill("`millrace repair DIR` says what is lost, and lets the broker go on", &[("DIR", &path.to_string_lossy())])
}

impl StartError {
    /// Adds the way on, if a file of the data directory `path` has caused the error.
    #[must_use]
    pub fn with_way_on(self, path: &Path) -> Self {
        const LATER: &str = "If a later release has written the file, start that release";
        let repair = repair_advice(path);
        let way_on = match &self {
            Self::DataDir { source: DataDirError::UnknownVersion { .. }, .. } => format!("{LATER}. Otherwise {repair}"),
            Self::DataDir { source: DataDirError::Malformed { .. } | DataDirError::LostIdentity { .. }, .. }
            | Self::Wal(WalError::WrongDirectory { .. }) => repair,
            Self::Wal(WalError::Journal(error))
            | Self::SharedJournal(error)
            | Self::Journal(error)
            | Self::Salvage(SalvageError::Wal(WalError::Journal(error)) | SalvageError::Journal(error)) => {
                match error {
                    JournalError::Disk(_) => return self,
                    JournalError::UnknownVersion { .. } => LATER.to_owned(),
                    _ => repair,
                }
            }
            Self::Wal(_) | Self::Salvage(SalvageError::Wal(_)) => LATER.to_owned(),
            Self::Replay(error) | Self::Salvage(SalvageError::Replay(error)) => match error {
                ReplayError::OtherBroker { registered, .. } => format!("Start it with --broker-id {registered}"),
                ReplayError::Entry { .. } | ReplayError::Format { .. } => LATER.to_owned(),
                _ => repair,
            },
            _ => return self,
        };
        Self::File { source: Box::new(self), way_on }
    }

    /// Combines all errors of a configuration into one.
    pub(crate) fn all(mut faults: Vec<Self>) -> Self {
        match faults.pop() {
            Some(only) if faults.is_empty() => only,
            last => {
                faults.extend(last);
                Self::Several(faults)
            }
        }
    }
}

fn lines(faults: &[StartError]) -> String {
    faults.iter().map(|fault| format!("\n  {}", chain(fault))).collect()
}

fn list(brokers: &[BrokerId]) -> String {
    brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn hint(similar: Option<&str>) -> String {
    similar.map(|similar| format!(" (did you mean `{similar}`?)")).unwrap_or_default()
}

/// Formats an error and its causes on one line, skipping any cause whose text is already included.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let said = error.to_string();
        if !text.contains(&said) {
            // Writing to a string does not fail.
            let _ = write!(text, ": {said}");
        }
        cause = error.source();
    }
    text
}
