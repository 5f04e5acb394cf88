//! Injects random faults into a simulated run.

use std::time::Duration;

use super::network::{Connection, name};
use super::plan::Profile;
use super::process::accepted;
use super::world::{Action, FAULTS_END, World};
use crate::sessions::SessionsEvent;

/// The maximum number of process restarts in a run. More would not fit into the run's duration.
const RESTARTS_MAX: u64 = 30;

impl World {
    pub(crate) fn fault(&mut self) {
        if self.now > FAULTS_END {
            return;
        }
        let (first, kinds) = match self.plan.profile {
            Profile::Calm | Profile::Doubles => (6, 1),
            Profile::Faults => (0, 8),
            Profile::Disks => (0, 11),
        };
        let side = self.pick(2);
        match first + self.rng.below(kinds) {
            0 => self.break_connection(true),
            1 => self.break_connection(false),
            2 => self.silence(),
            3 => self.blocked[side] = self.now + self.rng.below(600_000),
            4 => self.crash(side, true, false),
            5 => self.crash(side, false, false),
            6 => self.duplicate(),
            7 => self.lag(side),
            8 => self.copy(side),
            9 => self.restore(side),
            _ => self.crash(side, true, true),
        }
        let pause = self.rng.below(self.plan.pause * 2);
        self.after(pause, Action::Fault);
    }

    fn pick(&mut self, sides: usize) -> usize {
        usize::try_from(self.rng.below(sides.max(1) as u64)).expect("small")
    }

    fn living(&self, side: usize) -> Vec<usize> {
        (0..self.processes.len()).filter(|at| self.processes[*at].alive && self.processes[*at].side == side).collect()
    }

    fn living_connection(&mut self) -> Option<usize> {
        let open: Vec<usize> =
            (0..self.connections.len()).filter(|at| self.connections[*at].closed == [false; 2]).collect();
        let drawn = self.pick(open.len());
        open.get(drawn).copied()
    }

    /// Breaks a random connection. One random end sees the reset; the other end sees it only if `both` is set.
    fn break_connection(&mut self, both: bool) {
        let Some(connection) = self.living_connection() else { return };
        self.connections[connection].mute = [true; 2];
        let end = self.pick(2);
        self.reset(connection, end);
        if both {
            self.reset(connection, 1 - end);
        }
    }

    /// Makes a random connection drop all frames in one direction.
    fn silence(&mut self) {
        let Some(connection) = self.living_connection() else { return };
        let end = self.pick(2);
        self.connections[connection].mute[end] = true;
    }

    /// Kills a process and schedules a restart, on an empty disk if `wiped` is set. If `resets` is false, the peer sees
    /// no connection reset, as when the whole machine fails.
    fn crash(&mut self, side: usize, resets: bool, wiped: bool) {
        let living = self.living(side);
        if living.is_empty() || self.restarts >= RESTARTS_MAX {
            return;
        }
        self.restarts += 1;
        let process = living[self.pick(living.len())];
        let disk = self.kill(process, resets);
        let disk = if wiped { self.format() } else { disk };
        let delay = self.rng.below(500_000);
        self.after(delay, Action::Restart { side, disk });
    }

    fn kill(&mut self, process: usize, resets: bool) -> usize {
        self.processes[process].alive = false;
        for connection in 0..self.connections.len() {
            for end in 0..2 {
                if self.connections[connection].ends[end] == Some(process) {
                    self.connections[connection].closed[end] = true;
                    if resets && !self.connections[connection].mute[1 - end] {
                        let delay = 1 + self.rng.below(self.plan.delay);
                        self.after(delay, Action::Reset { connection, end: 1 - end });
                    }
                }
            }
        }
        self.processes[process].disk
    }

    /// Replays the last hello to the accepting broker, on a new connection that has no process at its other end.
    fn duplicate(&mut self) {
        let (Some(hello), Some(process)) = (self.hellos[1].clone(), self.living(1).first().copied()) else { return };
        self.connections.push(Connection::new(None, process, hello.channel));
        let connection = self.connections.len() - 1;
        self.connections[connection].greeted = true;
        self.step(process, accepted(name(connection, 1), &hello));
    }

    fn lag(&mut self, side: usize) {
        let Some(process) = self.living(side).first().copied() else { return };
        let lag = Duration::from_millis(self.rng.below(300));
        let is_stall = lag >= self.processes[process].settings.silence();
        *self.processes[process].lagged.get_or_insert_default() += if is_stall { lag } else { Duration::ZERO };
        self.step(process, SessionsEvent::Lag(lag));
    }

    /// Ends a process, copies its disk, and starts a process on each copy.
    fn copy(&mut self, side: usize) {
        let living = self.living(side);
        if living.len() != 1 || self.restarts >= RESTARTS_MAX {
            return;
        }
        self.restarts += 1;
        let disk = self.kill(living[0], true);
        self.disks.push(self.disks[disk].clone());
        for disk in [disk, self.disks.len() - 1] {
            let delay = self.rng.below(300_000);
            self.after(delay, Action::Restart { side, disk });
        }
    }

    /// Saves a copy of the disk of `side`. If an earlier call saved a copy, restarts the process on that older copy, as
    /// after a restore from backup.
    fn restore(&mut self, side: usize) {
        let living = self.living(side);
        let Some(process) = living.first().copied() else { return };
        let disk = self.processes[process].disk;
        let older = self.snapshots[side].replace(self.disks[disk].clone());
        let Some(older) = older.filter(|_| self.restarts < RESTARTS_MAX) else { return };
        self.restarts += 1;
        self.kill(process, true);
        self.disks.push(older);
        let delay = self.rng.below(300_000);
        let disk = self.disks.len() - 1;
        self.after(delay, Action::Restart { side, disk });
    }
}
