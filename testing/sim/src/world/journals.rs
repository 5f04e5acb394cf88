//! Damages the write-ahead log, the metadata journal and the other files without records while their machine is down
//! (rule W10).
//!
//! One machine may lose any part of them, again and again. The others get only single wrong bits, which cost nothing.
//! So a majority keeps all promises, and the usual checkers demand that nothing acknowledged is lost.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_storage::{Disk, DiskError, JOURNAL_ENDS, METADATA_DIR, STARTS, SimDisk, WAL_DIR, partition_dir};
use millrace_types::TopicPartition;

use super::machine::Machine;
use super::replace::Replacement;
use super::{Phase, World};

const BLOCK: u64 = 4_096;

/// How long a broker is away to fall behind, in microseconds.
const AWAY: u64 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    Bit,
    FirstBlock,
    MiddleBlock,
    LastBlock,
    Truncation,
    Removal,
    /// All files of the folder are removed.
    LostFolder,
}

impl World {
    /// Ends the process of the machine that loses its journals, and sometimes lets another fall behind.
    pub(super) fn stop_for_damage(&mut self, victim: usize) {
        let other = self.any_machine();
        if other != victim && self.fault_rng.chance(30) {
            self.pause(other, AWAY);
        }
        match self.brokers[victim].may_restart() && self.brokers[victim].number() > 0 {
            true if self.fault_rng.chance(50) => self.stop(victim),
            true => self.crash(victim, false),
            false => {}
        }
    }

    /// Sometimes damages a file of machine `at`, whose process has just ended.
    pub(super) fn maybe_damage_journals(&mut self, at: usize) {
        use Damage::{Bit, FirstBlock, LastBlock, LostFolder, MiddleBlock, Removal, Truncation};
        if !self.options.rebuilds_states() || self.phase != Phase::Safety {
            return;
        }
        let is_victim = matches!(self.replacement, Replacement::Damaged(victim) if victim == at);
        if !self.fault_rng.chance(if is_victim { 80 } else { 30 }) {
            return;
        }
        let all = [Bit, FirstBlock, MiddleBlock, LastBlock, LastBlock, Truncation, Removal, LostFolder];
        let damage = if is_victim { self.fault_rng.pick(&all) } else { Bit };
        let place = match self.fault_rng.below(10) {
            0 if is_victim => self.fault_rng.pick(&[JOURNAL_ENDS, JOURNAL_ENDS, "clean"]),
            // A power loss may take the note of the write-ahead log's end, which is not flushed.
            0..5 if !self.brokers[at].off => WAL_DIR,
            _ => METADATA_DIR,
        };
        let disk = self.brokers[at].disk.clone();
        let draw = self.fault_rng.number();
        let others = if is_victim && self.fault_rng.chance(40) { other_files(&disk) } else { BTreeMap::new() };
        // The kind is drawn first, since index files outnumber all others.
        let kind = others.values().nth(self.fault_rng.number() as usize % others.len().max(1));
        let place = kind.map_or_else(|| Path::new(place), |files| &files[draw as usize % files.len()]);
        // A power loss during the next start must not undo the damage, nor lower a note.
        disk.write_back_all();
        let injected = inject(&disk, place, damage, draw);
        disk.write_back_all();
        let broker = self.brokers[at].broker;
        self.trace.line(self.micros(), format_args!("damage {damage:?} of {place:?} on {broker}: {injected:?}"));
        let machine = &mut self.brokers[at];
        machine.is_damaged = true;
        machine.has_lost_wal |= place.starts_with(WAL_DIR) && damage != Bit;
        if place.ends_with(STARTS) {
            machine.damaged_starts.insert(place.to_owned(), contents(&disk, place));
        }
        if let Some(key) = machine.key.filter(|_| is_victim) {
            machine.image = None;
            self.gone.insert(key);
            self.ghosts.values_mut().for_each(|ghost| drop(ghost.held.remove(&key)));
        }
    }
}

impl Machine {
    /// Whether both records of the partition's deletions are lost. Its deleted segments then count as corruption.
    pub(super) fn has_lost_start(&self, partition: TopicPartition) -> bool {
        let path = partition_dir(partition).join(STARTS);
        self.has_lost_wal && self.damaged_starts.get(&path) == Some(&contents(&self.disk, &path))
    }
}

fn contents(disk: &SimDisk, path: &Path) -> Option<Bytes> {
    disk.open(path, 0).and_then(|file| file.copy(0..file.len())).ok()
}

/// Lists every file but the journals and the segments, also the staged ones, by its name without digits.
fn other_files(disk: &SimDisk) -> BTreeMap<String, Vec<PathBuf>> {
    let mut folders = vec![PathBuf::new()];
    let mut kinds = BTreeMap::<_, Vec<_>>::new();
    while let Some(folder) = folders.pop() {
        for entry in disk.list(&folder).unwrap_or_default() {
            let path = folder.join(&entry.name);
            if entry.is_dir {
                folders.push(path);
            } else if !entry.name.split('.').any(|kind| kind == "log" || kind == "journal") {
                kinds.entry(entry.name.replace(char::is_numeric, "")).or_default().push(path);
            }
        }
    }
    kinds
}

/// Damages the file `place`, or the newest journal in that folder. Returns the first byte that it has hit.
fn inject(disk: &SimDisk, place: &Path, damage: Damage, draw: u64) -> Result<u64, DiskError> {
    let files = disk.list(place).unwrap_or_default();
    let newest = files.iter().rfind(|file| file.name.ends_with(".journal"));
    let path: PathBuf = newest.map_or_else(|| place.to_owned(), |file| place.join(&file.name));
    let file = disk.open(&path, 0)?;
    let used = file.copy(0..file.len())?.iter().rposition(|byte| *byte != 0).map_or(1, |last| last as u64 + 1);
    let zero = |at: u64| {
        let from = at / BLOCK * BLOCK;
        file.zero(from..file.len().min(from + BLOCK)).map(|()| from)
    };
    match damage {
        Damage::Bit => disk.flip_bit(&path, draw % used, (draw >> 61) as u8).map(|()| draw % used),
        Damage::FirstBlock => zero(0),
        Damage::MiddleBlock => zero(draw % used),
        Damage::LastBlock => zero(used - 1),
        Damage::Truncation => file.truncate(draw % used).map(|()| draw % used),
        Damage::LostFolder if newest.is_some() => disk.remove_dir_all(place).map(|()| 0),
        Damage::Removal | Damage::LostFolder => disk.remove_file(&path).map(|()| 0),
    }
}
