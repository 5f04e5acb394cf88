//! Counts the writes of the disks that hold the brokers' data, from `/proc/diskstats`.
//!
//! A count covers the whole load with its warm-up, and a flush of the file system after it. A count of the measurement
//! window alone would favour the broker that postpones its write-back.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use millrace_driver::error::BenchError;
use millrace_driver::stats::ratio;
use rustix::fs::{major, minor, syncfs};
use serde::Serialize;

/// The unit of `/proc/diskstats`, whatever the sector size of the disk is.
const SECTOR_BYTES: u64 = 512;

/// Writes of the disks during a load, including those of other programs.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct DiskUse {
    /// Completed write requests per second of load.
    pub(crate) writes_per_s: Option<f64>,
    /// Completed write requests per record.
    pub(crate) writes_per_record: Option<f64>,
    /// Bytes written per byte of record values, for all replicas together.
    pub(crate) bytes_per_byte: Option<f64>,
}

impl DiskUse {
    fn of(disk: (u64, u64), total: (u64, u64), seconds: f64) -> Self {
        let (writes, written) = disk;
        let (records, bytes) = total;
        Self {
            writes_per_s: ratio(writes as f64, seconds),
            writes_per_record: ratio(writes as f64, records as f64),
            bytes_per_byte: ratio(written as f64, bytes as f64),
        }
    }
}

/// Measures the writes of disks between `start` and `stop`.
#[derive(Debug)]
pub(crate) struct DiskMeter<'a> {
    directories: &'a [PathBuf],
    before: (u64, u64),
}

impl<'a> DiskMeter<'a> {
    /// Flushes the file systems of `directories`, so that the write-back of an earlier run does not disturb this one.
    /// Fails if a directory is not on a block device.
    pub(crate) fn start(directories: &'a [PathBuf]) -> Result<Self, BenchError> {
        Ok(Self { directories, before: flush_and_read(directories)? })
    }

    /// Ends the measurement of a load of `total` records and bytes. Returns `None` without directories.
    pub(crate) fn stop(&self, total: (u64, u64), seconds: f64) -> Result<Option<DiskUse>, BenchError> {
        let after = flush_and_read(self.directories)?;
        let since = (after.0.saturating_sub(self.before.0), after.1.saturating_sub(self.before.1));
        Ok((!self.directories.is_empty()).then(|| DiskUse::of(since, total, seconds)))
    }
}

/// Returns the writes and the written bytes since boot. A disk with several of the directories counts once.
fn flush_and_read(directories: &[PathBuf]) -> Result<(u64, u64), BenchError> {
    let mut disks = BTreeMap::new();
    for directory in directories {
        let name = directory.display();
        let io =
            |operation| move |source| BenchError::Io { address: directory.display().to_string(), operation, source };
        let file = File::open(directory).map_err(io("open"))?;
        let device = file.metadata().map_err(io("open"))?.dev();
        syncfs(&file).map_err(std::io::Error::from).map_err(io("flush"))?;
        let table = fs::read_to_string("/proc/diskstats").unwrap_or_default();
        let unlisted =
            || BenchError::Options(format!("{name} is on no device of /proc/diskstats: omit this directory"));
        disks.insert(device, counters(&table, (major(device), minor(device))).ok_or_else(unlisted)?);
    }
    Ok(disks.values().fold((0, 0), |sum, disk| (sum.0 + disk.0, sum.1 + disk.1)))
}

/// Parses the writes and the written bytes of the device with this major and minor number.
fn counters(table: &str, device: (u32, u32)) -> Option<(u64, u64)> {
    table.lines().find_map(|line| {
        let number = |at: usize| line.split_whitespace().nth(at)?.parse::<u64>().ok();
        let is_wanted = (number(0)?, number(1)?) == (device.0.into(), device.1.into());
        is_wanted.then_some((number(7)?, number(9)? * SECTOR_BYTES))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writes_of_one_device_are_divided_by_the_whole_load() {
        let table = " 8 0 sda 1 2 3 4 5 6 7 8 0 9 10\n 8 1 sda1 11 12 13 14 60 16 24 18 0 19 20\n";
        assert_eq!(counters(table, (0, 8)), None);
        let used = DiskUse::of(counters(table, (8, 1)).unwrap(), (30, 4096), 2.0);
        assert_eq!([used.writes_per_s, used.writes_per_record, used.bytes_per_byte], [30.0, 2.0, 3.0].map(Some));
    }

    #[test]
    fn a_directory_without_a_disk_is_refused() {
        let error = DiskMeter::start(&["/proc".into()]).unwrap_err();
        assert!(error.to_string().contains("no device"), "{error}");
    }
}
