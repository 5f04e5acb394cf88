//! `millrace adopt promote`: lets mirrors take writes (rules E11 to E14).

use clap::Args;
use millrace_services::adoption::{AdoptionStatus, OffsetRange, Promoted, PromotedPartition, PromotionRequest};
use serde_json::json;

use super::lists::{cell, range, rows, section};
use crate::admin::AdminFlags;
use crate::complain;
use crate::connect::print;
use crate::counted::counted;
use crate::error::CliError;
use crate::exit_code::EXIT_UNREACHABLE;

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
}

pub(super) fn run(flags: &AdminFlags, args: &PromoteArgs) -> Result<(), CliError> {
    let PromoteArgs { ref topics, all, fence, accept_loss } = *args;
    if !accept_loss && !flags.json {
        // The promotion reports its own errors, so a failed status only loses this warning.
        let moved = flags.ask::<AdoptionStatus>("GET", "adoption", None).map(|status| status.moved_groups);
        if let Some(moved) = moved.ok().filter(|moved| !moved.is_empty()) {
            complain(&format!("the groups {moved:?} keep the offsets that they committed here, not the source's"));
        }
        complain("checking that the source has stood still for 10 s; Ctrl-C does not stop the promotion");
    }
    let request = PromotionRequest { topics: topics.clone(), all, fence, accept_loss };
    match flags.ask::<Promoted>("POST", "adoption/promote", Some(&json!(request))) {
        Ok(promoted) => print(flags.json, &json!(promoted), || text(&promoted.partitions)),
        Err(error) if error.code == EXIT_UNREACHABLE => {
            let text = format!("{error}\n  `millrace adopt status` shows whether the promotion has taken effect.");
            Err(CliError::with_code(error.code, text))
        }
        Err(error) => Err(error),
    }
}

pub(super) fn text(partitions: &[PromotedPartition]) -> Vec<String> {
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
        vec![String::new(), format!("Promoted {count}. Start the clients with this cluster's address.")],
    ]
    .concat()
}
