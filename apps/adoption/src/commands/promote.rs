//! `millrace adopt promote`: lets mirrors take writes (rules E11 to E14).

use std::time::Duration;

use clap::Args;
use millrace_cli::admin::AdminFlags;
use millrace_cli::complain;
use millrace_cli::connect::print;
use millrace_cli::counted::counted;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_UNREACHABLE;
use serde_json::json;

use super::lists::{WaiveFlags, cell, passed_over, range, rows, section};
use crate::service::{OffsetRange, Promoted, PromotedPartition, PromotionRequest};

/// Flags of `millrace adopt promote`.
#[derive(Debug, Args)]
pub(super) struct PromoteArgs {
    /// Names of the mirrors. Promote together the topics that one transaction writes.
    #[arg(value_name = "TOPIC", required_unless_present = "all")]
    topics: Vec<String>,
    /// Promote every mirror.
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// First deny writes at the source, by an ACL. A failed check removes it again.
    #[arg(long)]
    fence: bool,
    /// Skip the check, and do not contact the source. Records that have not arrived are given up.
    #[arg(long, conflicts_with = "fence")]
    accept_loss: bool,
    /// Time for which the source's ends must stand still, from 1s to 15s [default: 10s]. A short one is enough once the
    /// clients are cut off from the source.
    #[arg(long, value_name = "TIME", value_parser = millrace_cli::values::still, conflicts_with = "accept_loss")]
    still: Option<Duration>,
    #[command(flatten)]
    waive: WaiveFlags,
}

pub(super) fn run(flags: &AdminFlags, args: &PromoteArgs) -> Result<(), CliError> {
    let PromoteArgs { ref topics, all, fence, accept_loss, still, ref waive } = *args;
    if !accept_loss && !flags.json {
        let time = still.unwrap_or(Duration::from_secs(10));
        complain(&format!("checking that the source stands still for {time:?}; Ctrl-C does not stop the promotion"));
    }
    let still_ms = still.map(|time| time.as_millis().try_into().unwrap_or(u64::MAX));
    let request =
        PromotionRequest { topics: topics.clone(), all, fence, accept_loss, waive: waive.waive.clone(), still_ms };
    match flags.ask::<Promoted>("POST", "adoption/promote", Some(&json!(request))) {
        Ok(promoted) => print(flags.json, &json!(promoted), || text(&promoted)),
        Err(error) if error.code == EXIT_UNREACHABLE => {
            let text = format!("{error}\n  `millrace adopt status` shows whether the promotion has taken effect.");
            Err(CliError::with_code(error.code, text))
        }
        Err(error) => Err(error),
    }
}

pub(super) fn text(Promoted { partitions, unmet }: &Promoted) -> Vec<String> {
    let row = |one: &PromotedPartition| {
        [one.topic.clone(), one.partition.to_string(), one.cut.to_string(), cell(one.source_end)]
    };
    let missing = partitions.iter().filter_map(|one| {
        let to = one.source_end.filter(|end| *end > one.cut)?;
        Some(range(&OffsetRange { topic: one.topic.clone(), partition: one.partition, from: one.cut, to }))
    });
    let aborted = partitions.iter().flat_map(|PromotedPartition { topic, partition, aborted, .. }| {
        let open = aborted.iter();
        open.map(move |one| {
            format!("{topic}-{partition}: producer {}, from offset {}", one.producer_id, one.first_offset)
        })
    });
    let count = counted(partitions.len() as u64, "partition");
    [
        rows(["TOPIC", "PARTITION", "CUT", "SOURCE-END"], partitions.iter().map(row)),
        section("At least these records of the source have not arrived:", missing),
        section("Aborted transactions:", aborted),
        passed_over(unmet),
        vec![String::new(), format!("Promoted {count}. Lead the clients to this cluster.")],
    ]
    .concat()
}
