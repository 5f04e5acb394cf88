//! Runs the simulator over a range of seeds.

use std::path::Path;

use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches};

use crate::programs::Job;
use crate::seeds::{self, KINDS};
use crate::simulator::Simulator;
use crate::{git, limit};

/// Options of a sweep: a simulator run over a range of seeds.
#[derive(Args)]
pub(crate) struct Sweep {
    /// Number of seeds.
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Number of brokers; with 0, or with another kind of simulation, the seed decides.
    #[arg(long, default_value_t = 5, group = "kind")]
    brokers: usize,
    #[command(flatten)]
    chosen: Chosen,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// List violations instead of stopping at the first one.
    #[arg(long)]
    go_on: bool,
    #[command(flatten)]
    simulator: Simulator,
}

/// The option of the chosen kind.
struct Chosen(Option<&'static str>);

impl Args for Chosen {
    fn augment_args(command: clap::Command) -> clap::Command {
        let flags = KINDS.iter().filter_map(|kind| Some(Arg::new(kind.name()).long(kind.name()).help(kind.help?)));
        command.args(flags.map(|flag| flag.action(ArgAction::SetTrue).group("kind")))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Chosen {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(KINDS.iter().find(|kind| kind.help.is_some() && matches.get_flag(kind.name())).map(|kind| kind.option)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|chosen| *self = chosen)
    }
}

impl Sweep {
    /// Runs the sweep, and writes the seeds that fail to the list of open failures.
    pub(crate) fn run(&self, root: &Path) -> Result<(), String> {
        let kind = match (self.chosen.0, self.brokers) {
            (Some(option), _) => option.to_owned(),
            (None, 0) => "--cluster".to_owned(),
            (None, brokers) => format!("--cluster {brokers}"),
        };
        let go_on = if self.go_on { "--go-on" } else { "" };
        let options = format!("--from {} --seeds {} --threads {} {go_on}", self.from, self.seeds, self.threads);
        let job = Job::new(&self.simulator.build(root)?, &format!("{kind} {options}"));
        limit::catch_interrupt()?;
        let Err(output) = job.run_for_output().map(|printed| print!("{printed}")) else { return Ok(()) };
        // The options are the caller's, so only a violation is a fault of the code.
        let step = format!("seeds {}", kind.trim_start_matches('-'));
        let commit = git::head(root)?;
        for finding in seeds::findings(&kind, &options, &output).inputs {
            finding.of(&step, &commit).record(root)?;
        }
        Err(format!("{step}: the simulation has failed"))
    }
}
