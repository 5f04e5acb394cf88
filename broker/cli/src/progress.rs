//! A line on the terminal with the progress and the speed of a long command.

use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressDrawTarget, ProgressStyle};

/// The progress line appears only after the command has run for this long.
const SHOW_AFTER: Duration = Duration::from_secs(1);

/// The interval between updates of the progress line.
const INTERVAL: Duration = Duration::from_millis(250);

/// The progress of a command that moves records.
pub(super) struct Progress {
    bar: ProgressBar,
    /// Whether to show progress: only if standard error is a terminal that shows no other output.
    wanted: bool,
    shown: bool,
    records: u64,
}

impl Progress {
    /// Creates the progress line. `bytes` is the total size, if known. Nothing is shown unless `wanted` is set.
    pub(super) fn new(wanted: bool, bytes: Option<u64>) -> Self {
        let bar = ProgressBar::with_draw_target(bytes, ProgressDrawTarget::hidden());
        let template = match bytes {
            Some(_) => "{msg}, {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
            None => "{msg}, {bytes}, {bytes_per_sec}",
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self { bar, wanted, shown: false, records: 0 }
    }

    /// Adds finished records and their bytes.
    pub(super) fn advance(&mut self, records: u64, bytes: u64) {
        self.records += records;
        if !self.wanted {
            return;
        }
        self.bar.inc(bytes);
        if !self.shown && self.bar.elapsed() >= SHOW_AFTER {
            self.shown = true;
            self.bar.set_draw_target(ProgressDrawTarget::stderr());
            self.bar.enable_steady_tick(INTERVAL);
        }
        if self.shown {
            self.bar.set_message(self.count());
        }
    }

    fn count(&self) -> String {
        format!("{} records", HumanCount(self.records))
    }

    /// Removes the progress line. If it was visible, prints the totals.
    pub(super) fn finish(&self) {
        self.bar.finish_and_clear();
        if self.shown {
            let seconds = self.bar.elapsed().as_secs_f32();
            super::complain(&format!("{}, {} in {seconds:.1} s", self.count(), HumanBytes(self.bar.position())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_appears_only_for_long_work_on_a_terminal() {
        for wanted in [true, false] {
            let mut progress = Progress::new(wanted, Some(100));
            progress.advance(1000, 10);
            assert!(!progress.shown);
            progress.bar = progress.bar.with_elapsed(SHOW_AFTER);
            progress.advance(234, 20);
            let expected = if wanted { (true, "1,234 records", 30) } else { (false, "", 0) };
            assert_eq!((progress.shown, progress.bar.message().as_str(), progress.bar.position()), expected);
        }
    }
}
