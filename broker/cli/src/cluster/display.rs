//! Shows operations: as progress bars on a terminal, and otherwise as plain lines or JSON documents.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{DecimalBytes, HumanCount, HumanDuration, MultiProgress, ProgressBar, ProgressStyle};
use millrace_server::terminal::Text;
use millrace_services::operation::{Kind, Operation, OperationState};
use millrace_types::Instant;
use serde_json::json;

use crate::complain;
use crate::connect::print;
use crate::counted::counted;
use crate::error::CliError;

/// The minimum interval between two progress lines of an operation. A new reason for waiting is printed at once.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The progress of the operations that a command waits for. Dropping it removes the bars.
pub(super) struct ProgressDisplay {
    json: bool,
    /// `None` unless standard error is a terminal that can show bars.
    terminal: Option<MultiProgress>,
    bars: BTreeMap<u64, ProgressBar>,
    /// The last printed state of each operation, with its time.
    printed: BTreeMap<u64, (Operation, Instant)>,
}

impl ProgressDisplay {
    pub(super) fn new(json: bool) -> Self {
        let terminal = (!json && std::io::stderr().is_terminal()).then(MultiProgress::new);
        let terminal = terminal.filter(|bars| !bars.is_hidden());
        Self { json, terminal, bars: BTreeMap::new(), printed: BTreeMap::new() }
    }

    /// Shows the present state of the operations.
    ///
    /// # Errors
    /// The output is closed.
    pub(super) fn show(&mut self, now: Instant, operations: &[Operation]) -> Result<(), CliError> {
        for operation in operations {
            if let Some(terminal) = &self.terminal {
                draw(self.bars.entry(operation.number).or_insert_with(|| terminal.add(bar(operation))), operation);
            } else if self.is_changed(now, operation) {
                self.printed.insert(operation.number, (operation.clone(), now));
                if self.json {
                    print(true, &json!(operation), String::new)?;
                } else {
                    complain(&format!("{}: {}", title(operation), progress(operation)));
                }
            }
        }
        Ok(())
    }

    fn is_changed(&self, now: Instant, operation: &Operation) -> bool {
        let cause = |one: &Operation| one.progress.as_ref().map(|progress| progress.waits_for.clone());
        self.printed.get(&operation.number).is_none_or(|(old, at)| {
            old != operation && (now.since(*at) >= LINE_INTERVAL || cause(old) != cause(operation))
        })
    }

    /// Prints a message above the bars.
    pub(super) fn note(&self, text: &str) {
        match &self.terminal {
            Some(terminal) => terminal.suspend(|| complain(text)),
            None => complain(text),
        }
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        self.bars.values().for_each(ProgressBar::finish_and_clear);
    }
}

fn bar(operation: &Operation) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix} {wide_bar} {percent:>3} %\n  {msg}");
    ProgressBar::new(1).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar())).with_prefix(title(operation))
}

fn draw(bar: &ProgressBar, operation: &Operation) {
    let left = operation.progress.as_ref().map(|progress| progress.partitions_left);
    if let Some(left) = left.or_else(|| (operation.state == OperationState::Done).then_some(0)) {
        // The bar's total is `moved + left`, but never let it shrink. That sum can fall for two reasons: a drain does
        // not count `moved`, and the two numbers are sampled at different times.
        let length = operation.moved.saturating_add(left).max(bar.length().unwrap_or(1));
        bar.update(|state| {
            state.set_len(length);
            state.set_pos(length - left);
        });
    }
    bar.set_message(Text::from(progress(operation)).to_string());
}

/// Names an operation and its aim.
pub(super) fn title(operation: &Operation) -> String {
    let id = |broker: Option<i32>| broker.map_or_else(|| "?".to_owned(), |id| id.to_string());
    let broker = id(operation.broker);
    let aim = match (operation.kind, operation.replicas) {
        (Kind::Drain, _) => format!("drain broker {broker}"),
        (Kind::Decommission, _) => format!("decommission broker {broker}"),
        (Kind::Replace, _) => format!("replace broker {broker} by broker {}", id(operation.with)),
        (Kind::Rebalance, _) if operation.automatic => "automatic rebalance".to_owned(),
        (Kind::Rebalance, None) => "rebalance".to_owned(),
        (Kind::Rebalance, Some(replicas)) => format!("rebalance to {}", counted(replicas.into(), "replica")),
        (Kind::Heal, _) => format!("heal the loss of broker {broker}"),
    };
    format!("operation {} ({aim})", operation.number)
}

/// Describes how far an operation is, and what it waits for.
pub(super) fn progress(operation: &Operation) -> String {
    let moved = format!("{} moved", counted(operation.moved, "partition"));
    let progress = match (operation.state, &operation.progress) {
        (OperationState::Done, _) if operation.kind == Kind::Drain => return "ended with the broker's process".into(),
        (OperationState::Cancelled, _) if operation.kind == Kind::Drain => return "cancelled".to_owned(),
        (OperationState::Done, _) => return format!("done, {moved}"),
        (OperationState::Cancelled, _) => return format!("cancelled, {moved}"),
        (OperationState::Running, None) => return "in progress, no report yet".to_owned(),
        (OperationState::Running, Some(progress)) => progress,
    };
    let mut text = match (operation.kind, progress.partitions_left) {
        (Kind::Drain, 0) => {
            let broker = operation.broker.map_or_else(|| "BROKER".to_owned(), |id| id.to_string());
            format!("drained, until the broker restarts or `millrace cluster undrain {broker}`")
        }
        (Kind::Drain, left) => format!("{} to hand over", counted(left, "leadership")),
        (_, left) => format!("{moved}, {} to go, {} to copy", HumanCount(left), DecimalBytes(progress.bytes_left)),
    };
    if let Some(seconds) = progress.seconds_left.filter(|seconds| *seconds > 0) {
        text += &format!(", {} left", HumanDuration(Duration::from_secs(seconds.min(u32::MAX.into()))));
    }
    if let Some(cause) = &progress.waits_for {
        text += &format!(". {cause}");
    }
    text
}

/// Returns the line that summarizes an operation: its title and its state. Commands print it when they finish.
pub(super) fn verdict(operation: &Operation) -> String {
    format!("{}: {}", title(operation), progress(operation))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_services::operation::OperationProgress;

    fn operation(kind: Kind, moved: u64, partitions_left: u64) -> Operation {
        let bytes_left = 2_500_000 * partitions_left;
        let seconds_left = Some(60 * partitions_left);
        Operation {
            number: 7,
            kind,
            broker: Some(3),
            with: Some(4),
            replicas: None,
            automatic: false,
            reduce_replicas: false,
            bytes_per_second: None,
            state: OperationState::Running,
            moved,
            progress: Some(OperationProgress {
                executor: 1,
                partitions_left,
                bytes_left,
                bytes_total: bytes_left,
                seconds_left,
                waits_for: None,
            }),
        }
    }

    fn waiting(mut operation: Operation) -> Operation {
        operation.progress.iter_mut().for_each(|one| one.waits_for = Some("Broker 4 is unreachable.".to_owned()));
        operation
    }

    #[test]
    fn a_line_has_the_aim_the_time_left_and_the_obstacle() {
        assert_eq!(
            verdict(&waiting(operation(Kind::Replace, 1, 4))),
            "operation 7 (replace broker 3 by broker 4): 1 partition moved, 4 to go, 10.00 MB to copy, 4 minutes left. \
             Broker 4 is unreachable."
        );
        assert!(verdict(&operation(Kind::Drain, 0, 0)).starts_with("operation 7 (drain broker 3): drained"));
    }

    #[test]
    fn a_bar_shows_the_share_that_is_done() {
        for (kind, moved) in [(Kind::Decommission, 6), (Kind::Drain, 0)] {
            let bar = ProgressBar::hidden();
            draw(&bar, &operation(kind, 0, 8));
            draw(&bar, &operation(kind, moved, 2));
            assert_eq!((bar.position(), bar.length()), (6, Some(8)), "{kind:?}");
        }
    }

    #[test]
    fn plain_lines_are_rare_unless_the_obstacle_changes() {
        let first = operation(Kind::Rebalance, 0, 8);
        let second = operation(Kind::Rebalance, 1, 7);
        let mut display = ProgressDisplay::new(true);
        let soon = Instant::ZERO.after(LINE_INTERVAL / 2);
        let later = Instant::ZERO.after(LINE_INTERVAL);
        assert!(display.is_changed(Instant::ZERO, &first));
        display.printed.insert(7, (first.clone(), Instant::ZERO));
        assert!(!display.is_changed(soon, &second) && display.is_changed(soon, &waiting(second.clone())));
        assert!(display.is_changed(later, &second) && !display.is_changed(later, &first));
    }
}
