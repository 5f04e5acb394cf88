//! `millrace produce` with conditions: the whole input is one batch, which is appended completely or not at all.

use clap::Args;
use millrace_client::ProducerRecord;
use millrace_protocol::conditional::KeyedBatch;

use super::input::Input;
use super::line::LineFormat;
use super::run::{acknowledgement, plain};
use super::{ProduceArgs, connect, creation_notice};
use crate::app::Apps;
use crate::error::CliError;
use crate::missing::Kind;
use crate::only_partition;
use crate::values::fence;

/// The fewest bytes that a record takes beside its key and value.
const RECORD_BYTES: usize = 7;

#[derive(Debug, Args)]
#[group(conflicts_with = "acks")]
#[command(next_help_heading = "Conditions (all lines are appended, or none)")]
pub(super) struct Conditions {
    /// Only if the first record gets this offset.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    expect_offset: Option<i64>,
    /// Only if the last record with the first line's key has this offset; -1 stands for none.
    #[arg(long, value_name = "OFFSET", allow_negative_numbers = true)]
    #[arg(value_parser = clap::value_parser!(i64).range(-1..))]
    expect_key_offset: Option<i64>,
    /// Only if this lock of the same partition is held with this token, as in $MILLRACE_LOCK_FENCE.
    #[arg(long, value_name = "TOKEN:LOCK", value_parser = fence)]
    fence: Option<(i64, Vec<u8>)>,
}

impl Conditions {
    pub(super) const fn any(&self) -> bool {
        self.expect_key_offset.is_some() || self.concern_partition()
    }

    const fn concern_partition(&self) -> bool {
        self.expect_offset.is_some() || self.fence.is_some()
    }

    fn apply(&self, mut record: ProducerRecord) -> ProducerRecord {
        if let Some(offset) = self.expect_offset {
            record = record.expect_offset(offset);
        }
        if let Some(offset) = self.expect_key_offset {
            record = record.expect_key_offset(offset);
        }
        if let Some((token, lock)) = &self.fence {
            record = record.fenced(lock, *token);
        }
        record
    }
}

pub(super) async fn append(args: &ProduceArgs, apps: Apps) -> Result<(), CliError> {
    let producer = connect(args).await?;
    let mut records = read(args, apps).await?;
    let first = records.first().ok_or_else(|| CliError::new("standard input has no record for the condition"))?;
    if records.iter().any(|record| record.partition != first.partition) {
        return Err(CliError::new("the records of a conditional append must have the same partition"));
    }
    // The records of a single key may go to that key's partition.
    if args.conditions.concern_partition() || records.iter().any(|record| record.key != first.key) {
        let partition = only_partition::partition(&args.connect, Kind::Topic, &args.topic, first.partition).await?;
        records.iter_mut().for_each(|record| record.partition = Some(partition));
    }
    let timestamps: Vec<_> = records.iter().map(|record| record.timestamp).collect();
    let notice = creation_notice(args).await;
    let delivery = producer.send_atomic(records).await?;
    if let Some(notice) = notice {
        crate::complain(&notice);
    }
    let first = delivery.await.map_err(CliError::of_write)?;
    for (timestamp, at) in timestamps.into_iter().zip(0..).filter(|_| args.connect.json) {
        let mut written = first.clone();
        written.offset = first.offset + at;
        written.timestamp = timestamp.unwrap_or(first.timestamp);
        args.connect.print(&acknowledgement(&written), String::new)?;
    }
    Ok(())
}

async fn read(args: &ProduceArgs, apps: Apps) -> Result<Vec<ProducerRecord>, CliError> {
    let encoders = args.schemas.encoders(apps, &args.connect, &args.topic).await?;
    let form = LineFormat::new(args, encoders);
    let mut input = Input::start()?;
    let mut records = Vec::new();
    let mut lines = 0_u64;
    let mut bytes = 0;
    while let Some(block) = input.next().await {
        let block = block.map_err(|error| CliError::new(format!("standard input: {error}")))?;
        let block = if lines == 0 { plain(block)? } else { block };
        for line in block.split_inclusive(|byte| *byte == b'\n') {
            lines += 1;
            bytes = bytes + line.len() + RECORD_BYTES;
            let failed = |cause| CliError::new(format!("line {lines}: {cause}\n  No record was sent."));
            if bytes > KeyedBatch::MAX_DECOMPRESSED {
                let most = KeyedBatch::MAX_DECOMPRESSED >> 20;
                return Err(failed(format!("a conditional append has at most {most} MiB")));
            }
            if let Some(record) = form.record(&block.slice_ref(line)).map_err(failed)? {
                records.push(if records.is_empty() { args.conditions.apply(record) } else { record });
            }
        }
    }
    Ok(records)
}
