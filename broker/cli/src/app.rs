//! The commands of an application, and its additions to the commands of the log.

use std::collections::BTreeMap;
use std::fmt::Debug;

use clap::{ArgMatches, Args, Command, Error, FromArgMatches};
use futures_util::future::LocalBoxFuture;
use millrace_client::Admin;
use millrace_client::admin::TopicDescription;
use millrace_metadata::config::Application;
use serde_json::Value;

use crate::CliResult;
use crate::connect::ConnectFlags;
use crate::error::CliError;
use crate::schemas::SchemaClient;

/// The applications of the program.
pub type Apps = &'static [&'static dyn Commands];

/// The command line of an application.
pub trait Commands: Sync {
    /// The commands. One with the name of a command of the log takes its place.
    fn commands(&self) -> Vec<AppCommand>;

    /// The schemas for `millrace produce` and `millrace consume`.
    fn schemas(&self) -> Option<&dyn SchemaClient> {
        None
    }

    /// Returns the additions to `millrace topic describe`, by the names of their topics.
    fn describe_topics<'a>(
        &self,
        _admin: &'a Admin,
        _topics: &'a [TopicDescription],
    ) -> LocalBoxFuture<'a, Result<BTreeMap<String, TopicNote>, CliError>> {
        Box::pin(async { Ok(BTreeMap::new()) })
    }
}

/// An addition to the description of a topic.
pub struct TopicNote {
    /// The name of its field in the JSON.
    pub field: &'static str,
    /// The value of that field.
    pub value: Value,
    /// The same for people.
    pub line: String,
}

/// The parts of the help, in its order. In each, the commands of applications follow those of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    /// Running brokers.
    Run,
    /// Topics and records.
    Topics,
    /// Queues, keys and locks.
    Queues,
    /// Operating a cluster.
    Operate,
    /// Security.
    Security,
    /// Backups, and the remote store.
    BackUp,
    /// Repairs of data directories and partitions.
    Recover,
    /// The shell.
    Shell,
}

impl Task {
    pub(crate) const fn heading(self) -> &'static str {
        match self {
            Self::Run => "Run brokers",
            Self::Topics => "Topics and records",
            Self::Queues => "Queues, keys and locks",
            Self::Operate => "Operate a cluster",
            Self::Security => "Security",
            Self::BackUp | Self::Recover => "Back up and recover",
            Self::Shell => "Shell",
        }
    }
}

/// A command with its parsed arguments.
pub trait Invocation: Debug {
    /// Runs the command.
    fn run(&self) -> CliResult;
}

/// The place of an application's command.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Place {
    Top(Task),
    /// Below this command of the log.
    Below(&'static str),
}

/// Reads the arguments from the matches of the top command.
type Read = dyn Fn(&ArgMatches) -> Result<Box<dyn Invocation>, Error>;

/// A command of an application.
pub struct AppCommand {
    pub(crate) place: Place,
    pub(crate) definition: Command,
    read: Box<Read>,
}

impl AppCommand {
    /// Declares `millrace NAME`.
    pub fn new<A: Args + Debug + 'static>(
        task: Task,
        name: &'static str,
        about: &'static str,
        run: fn(&A) -> CliResult,
    ) -> Self {
        let read = move |matches: &ArgMatches| -> Result<Box<dyn Invocation>, Error> {
            Ok(Box::new(Top { args: A::from_arg_matches(matches)?, run }))
        };
        Self { place: Place::Top(task), definition: define::<A>(name, about), read: Box::new(read) }
    }

    /// Declares `millrace PARENT NAME`. It gets the flags with which `parent` reaches the cluster.
    pub fn below<A: Args + Debug + 'static>(
        parent: &'static str,
        name: &'static str,
        about: &'static str,
        run: fn(&ConnectFlags, &A) -> CliResult,
    ) -> Self {
        let read = move |matches: &ArgMatches| -> Result<Box<dyn Invocation>, Error> {
            let connect = ConnectFlags::from_arg_matches(matches)?;
            let args = A::from_arg_matches(matches.subcommand_matches(name).unwrap_or(matches))?;
            Ok(Box::new(Nested { connect, args, run }))
        };
        Self { place: Place::Below(parent), definition: define::<A>(name, about), read: Box::new(read) }
    }

    /// Adds a text at the end of the help.
    #[must_use]
    pub fn after_help(self, text: &'static str) -> Self {
        Self { definition: self.definition.after_help(text), ..self }
    }

    /// Returns `None` if the command line has another command than this one.
    pub(crate) fn read(&self, line: &ArgMatches) -> Option<Result<Box<dyn Invocation>, Error>> {
        let (top, matches) = line.subcommand()?;
        let name = self.definition.get_name();
        let is_meant = match self.place {
            Place::Top(_) => top == name,
            Place::Below(parent) => top == parent && matches.subcommand_name() == Some(name),
        };
        is_meant.then(|| (self.read)(matches))
    }
}

/// `about` replaces the comment of `A`, which is for the readers of the code.
fn define<A: Args>(name: &'static str, about: &'static str) -> Command {
    A::augment_args(Command::new(name)).about(about).long_about(None)
}

#[derive(Debug)]
struct Top<A> {
    args: A,
    run: fn(&A) -> CliResult,
}

impl<A: Debug> Invocation for Top<A> {
    fn run(&self) -> CliResult {
        (self.run)(&self.args)
    }
}

#[derive(Debug)]
struct Nested<A> {
    connect: ConnectFlags,
    args: A,
    run: fn(&ConnectFlags, &A) -> CliResult,
}

impl<A: Debug> Invocation for Nested<A> {
    fn run(&self) -> CliResult {
        (self.run)(&self.connect, &self.args)
    }
}

/// Fails in a build without the registry.
pub(crate) fn schema_client(apps: Apps) -> Result<&'static dyn SchemaClient, CliError> {
    apps.iter().copied().find_map(Commands::schemas).ok_or_else(|| CliError::new(Application::Registry.absence()))
}
