//! Writes the records that a `ShareFetch` has acquired as JSON, in the form of a search.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::share_fetch_response::PartitionData;
use millrace_protocol::RecordIter;
use millrace_types::Offset;

use super::hit::Hit;
use super::piece::batches;
use crate::caller::Caller;
use crate::error::ServiceError;
use crate::schemas::{name_of, parts_of};

/// The least and the greatest limit of a job's JSON. The least holds any record of the default `max.message.bytes`.
const WHOLE_BYTES: (usize, usize) = (8 << 20, 48 << 20);

/// An acquired record.
pub struct JobRecord {
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: Offset,
    /// The number of its deliveries so far.
    pub delivery_count: i16,
    /// A JSON object, or the reason why there is none.
    pub json: Result<String, String>,
}

/// Returns the first acquired records of `data`, up to the one that fills `room` bytes. None is cut.
pub async fn job_records(
    caller: &Caller,
    topic: &Arc<str>,
    data: PartitionData,
    room: usize,
    pool_bytes: usize,
) -> Result<Vec<JobRecord>, ServiceError> {
    let name = Arc::clone(topic);
    let partition = data.partition_index;
    let whole_max = pool_bytes.clamp(WHOLE_BYTES.0, WHOLE_BYTES.1);
    let hits = caller.records.work(&caller.requester, move || read(&name, &data, room, whole_max)).await?;
    let records = hits.iter().filter_map(|(_, _, hit)| hit.as_ref().ok());
    let names: Vec<_> = records.flat_map(|hit| parts_of(&hit.record).map(name_of)).collect();
    let (decoder, _) = caller.schema_lookup(topic).find(names).await;
    let write = move || {
        let mut jobs = Vec::new();
        let mut bytes = 0;
        for (offset, delivery_count, hit) in hits {
            let json = hit.map(|hit| hit.json(&decoder, whole_max));
            bytes += json.as_ref().map_or(0, String::len);
            jobs.push(JobRecord { partition, offset, delivery_count, json });
            if bytes >= room {
                break;
            }
        }
        jobs
    };
    caller.records.work(&caller.requester, write).await
}

/// An offset, its delivery count, and its record.
type Found = (Offset, i16, Result<Hit, String>);

fn read(topic: &Arc<str>, data: &PartitionData, room: usize, whole_max: usize) -> Vec<Found> {
    let memory: Bytes = data.records.clone().unwrap_or_default();
    let acquired = data.acquired_records.iter();
    let mut wanted =
        acquired.flat_map(|it| (it.first_offset..=it.last_offset).map(move |at| (at, it.delivery_count))).peekable();
    let mut found = Vec::new();
    let mut bytes = 0;
    for (header, batch) in batches(&memory) {
        let mut records = if header.is_checksum_valid(batch) {
            RecordIter::new(&memory.slice_ref(batch)).map_err(|error| format!("its batch cannot be unpacked: {error}"))
        } else {
            Err("its batch is corrupt".to_owned())
        };
        while let Some((offset, count)) = wanted.next_if(|(offset, _)| *offset <= header.last_offset()) {
            let hit = match &mut records {
                Ok(records) => find(records, topic, data.partition_index, offset, whole_max),
                Err(why) => Err(why.clone()),
            };
            let is_last = hit.is_err();
            bytes += hit.as_ref().map_or(0, |hit| hit.bytes);
            found.push((offset, count, hit));
            if is_last || bytes >= room {
                return found;
            }
        }
    }
    found
}

/// Reads on to the record at `offset`.
fn find(
    records: &mut RecordIter,
    topic: &Arc<str>,
    partition: i32,
    offset: Offset,
    whole_max: usize,
) -> Result<Hit, String> {
    loop {
        let next = records.read_next(|header, raw, _| {
            Ok((header.offset_of(raw) == offset).then(|| Hit::new(topic, partition, header, raw, whole_max)))
        });
        match next.ok_or("its batch lacks the record")?.map_err(|error| error.to_string())? {
            Some(hit) if hit.truncated.is_none() => return Ok(hit),
            Some(_) => return Err(format!("it has too many headers, or its JSON exceeds {whole_max} bytes")),
            None => {}
        }
    }
}
