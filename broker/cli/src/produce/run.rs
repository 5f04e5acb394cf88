//! One run of `millrace produce`: sends the input lines in order, and tracks which of them have been acknowledged.

use std::collections::VecDeque;
use std::io::IsTerminal;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use millrace_client::{ClientError, Delivery, Producer, RecordMetadata};
use serde_json::json;

use super::ProduceArgs;
use super::input::Input;
use super::line::LineFormat;
use crate::error::CliError;
use crate::outage::Outage;
use crate::printer::{Printer, complain};
use crate::progress::Progress;

/// The largest number of unacknowledged records.
const UNACKNOWLEDGED_MAX: usize = 100_000;

/// The maximum total size of unacknowledged records; a single record may be larger. Small enough for a slow cluster to
/// acknowledge them within `--timeout`.
const UNACKNOWLEDGED_BYTES_MAX: usize = 8 << 20;

/// Printed acknowledgements are buffered up to this many bytes. Beyond that, the command waits for standard output.
const TEXT_MAX: usize = 1 << 20;

/// The interval between checks whether records are waiting for a broker.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// An unacknowledged record.
struct PendingRecord {
    line: u64,
    bytes: usize,
    delivery: Delivery,
}

/// The first line that could not be sent, with the error.
struct LineError {
    line: u64,
    error: CliError,
}

/// The state of one `millrace produce` invocation.
pub(super) struct Run {
    form: LineFormat,
    producer: Producer,
    /// The line to print when the first record has created the topic.
    creation_notice: Option<String>,
    input: Input,
    /// Lines that are not sent yet.
    block: Bytes,
    /// The number of the last sent line, counted from 1.
    line: u64,
    unacknowledged: VecDeque<PendingRecord>,
    unacknowledged_bytes: usize,
    /// The number of records passed to the producer; `acknowledged` counts how many of them were acknowledged.
    sent: u64,
    acknowledged: u64,
    fault: Option<LineError>,
    printer: Printer,
    /// Whether acknowledgements are printed.
    prints: bool,
    progress: Progress,
}

impl Run {
    /// Starts to read standard input.
    pub(super) fn start(
        args: &ProduceArgs,
        form: LineFormat,
        producer: Producer,
        creation_notice: Option<String>,
    ) -> Result<Self, CliError> {
        let input = std::io::stdin();
        let output = std::io::stdout();
        let size = rustix::fs::fstat(&input).ok().and_then(|stat| u64::try_from(stat.st_size).ok());
        // Show progress only if standard error is a terminal, and that terminal is used neither for typed input nor for
        // `--json` output.
        let wanted =
            std::io::stderr().is_terminal() && !input.is_terminal() && !(args.connect.json && output.is_terminal());
        tokio::spawn(watch(producer.clone()));
        Ok(Self {
            form,
            producer,
            creation_notice,
            input: Input::start()?,
            block: Bytes::new(),
            line: 0,
            unacknowledged: VecDeque::new(),
            unacknowledged_bytes: 0,
            sent: 0,
            acknowledged: 0,
            fault: None,
            printer: Printer::default(),
            prints: args.connect.json,
            progress: Progress::new(wanted, size.filter(|size| *size > 0)),
        })
    }

    /// Stops reading once the lines already buffered in standard input have been read.
    pub(super) fn stop(&mut self) {
        self.input.stop();
    }

    /// Sends all lines and waits for every acknowledgement. May be cancelled and called again.
    ///
    /// # Errors
    /// A line could not be sent. The message says which lines before it were sent.
    pub(super) async fn send_all(&mut self) -> Result<(), CliError> {
        while self.fault.is_none() {
            if self.block.is_empty() {
                match self.next_block().await {
                    Ok(Some(block)) => self.block = block,
                    Ok(None) => break,
                    Err(error) => self.fail(self.line + 1, error),
                }
            } else if let Err(error) = self.send_line().await {
                self.fail(self.line + 1, error);
            }
        }
        self.settle().await;
        self.progress.finish();
        match self.fault.take() {
            None => Ok(()),
            // Nothing was sent, and the error is not local (code 1) but comes from the cluster or the network. Omit the
            // line number, since the input line is not at fault.
            Some(LineError { error, .. }) if self.sent == 0 && error.code != 1 => Err(error),
            Some(LineError { line, error }) => {
                Err(CliError::with_code(error.code, format!("line {line}: {error}\n  {}", self.summary())))
            }
        }
    }

    /// Returns a sentence that tells the user how many records were sent, and up to which input line.
    pub(super) fn summary(&self) -> String {
        let Self { sent, acknowledged, line, .. } = self;
        match (sent, acknowledged) {
            (0, _) => "No record was sent.".to_owned(),
            _ if sent == acknowledged => format!("All {sent} records up to line {line} were sent, and none after it."),
            _ => format!("{acknowledged} of the {sent} records up to line {line} were sent, and none after it."),
        }
    }

    /// Records the error of an input line. Only the earliest line's error is kept, since it may have caused the others.
    fn fail(&mut self, line: u64, error: CliError) {
        if self.fault.as_ref().is_none_or(|fault| line < fault.line) {
            self.fault = Some(LineError { line, error });
        }
    }

    /// Waits for the next lines, and processes acknowledgements meanwhile.
    async fn next_block(&mut self) -> Result<Option<Bytes>, CliError> {
        while self.fault.is_none() {
            let is_first = self.line == 0;
            tokio::select! {
                biased;
                block = self.input.next() => {
                    let block = block.transpose().map_err(|error| CliError::new(format!("standard input: {error}")))?;
                    return if is_first { block.map(plain).transpose() } else { Ok(block) };
                }
                outcome = first(&mut self.unacknowledged) => self.take(outcome).await,
            }
        }
        Ok(None)
    }

    /// Sends the next line of the block.
    async fn send_line(&mut self) -> Result<(), CliError> {
        while self.unacknowledged.len() >= UNACKNOWLEDGED_MAX || self.unacknowledged_bytes >= UNACKNOWLEDGED_BYTES_MAX {
            let outcome = first(&mut self.unacknowledged).await;
            self.take(outcome).await;
            if self.fault.is_some() {
                return Ok(());
            }
        }
        let length = self.block.iter().position(|byte| *byte == b'\n').map_or(self.block.len(), |end| end + 1);
        let line = self.block.slice(..length);
        if let Some(record) = self.form.record(&line).map_err(CliError::new)? {
            let delivery = self.producer.send(record).await?;
            self.creation_notice.take().into_iter().for_each(|notice| complain(&notice));
            self.unacknowledged.push_back(PendingRecord { line: self.line + 1, bytes: length, delivery });
            self.unacknowledged_bytes += length;
            self.sent += 1;
        }
        self.line += 1;
        let _sent = self.block.split_to(length);
        Ok(())
    }

    /// Waits for all acknowledgements.
    async fn settle(&mut self) {
        // `flush` fails if the producer is closed. That is harmless: every record then already has its result, and the
        // loop below collects those.
        let _closed = self.producer.flush().await;
        while !self.unacknowledged.is_empty() {
            let outcome = first(&mut self.unacknowledged).await;
            self.take(outcome).await;
        }
        let printed = self.printer.flush().await;
        self.check_printed(printed);
    }

    /// Processes `outcome`, the result of the oldest unacknowledged record, and then any following results that are
    /// ready.
    async fn take(&mut self, outcome: Result<RecordMetadata, ClientError>) {
        let mut outcome = Some(outcome);
        let mut records = 0;
        let mut bytes = 0;
        while let Some(result) = outcome {
            let Some(sent) = self.unacknowledged.pop_front() else { break };
            self.unacknowledged_bytes -= sent.bytes;
            match result {
                Ok(written) => {
                    records += 1;
                    bytes += sent.bytes as u64;
                    self.print(&written);
                }
                Err(error) => self.fail(sent.line, error.into()),
            }
            outcome =
                if self.unacknowledged.is_empty() { None } else { first(&mut self.unacknowledged).now_or_never() };
        }
        self.acknowledged += records;
        self.progress.advance(records, bytes);
        let printer = &mut self.printer;
        let printed = if printer.text.len() > TEXT_MAX { printer.flush().await } else { printer.begin().await };
        self.check_printed(printed);
    }

    /// Stops sending and printing if `printed` shows that a write to standard output failed.
    fn check_printed(&mut self, printed: Result<(), CliError>) {
        if let Err(error) = printed {
            self.prints = false;
            self.printer.text.clear();
            self.fail(self.line, CliError::new(error.to_string()));
        }
    }

    /// With `--json`, prints the acknowledgement of one record. Without it, prints nothing.
    fn print(&mut self, written: &RecordMetadata) {
        if self.prints {
            self.printer.text.extend(format!("{}\n", acknowledgement(written)).into_bytes());
        }
    }
}

/// The document that `--json` prints for a record.
pub(super) fn acknowledgement(written: &RecordMetadata) -> serde_json::Value {
    json!({
        "topic": &*written.topic,
        "partition": written.partition,
        "offset": written.offset,
        "timestamp": written.timestamp,
    })
}

/// Tells the user why records are waiting. Runs until the command ends.
async fn watch(producer: Producer) {
    let mut outage = Outage::default();
    for tick in 0..u32::MAX {
        tokio::time::sleep(STALL_CHECK_INTERVAL).await;
        outage.update(STALL_CHECK_INTERVAL * tick, producer.obstacle().as_ref());
    }
}

/// Waits for the result of the first unacknowledged record. Waits forever if there is none.
async fn first(unacknowledged: &mut VecDeque<PendingRecord>) -> Result<RecordMetadata, ClientError> {
    match unacknowledged.front_mut() {
        Some(sent) => (&mut sent.delivery).await,
        None => std::future::pending().await,
    }
}

/// Strips a UTF-8 byte order mark, which Windows tools add, from the first block of input. Fails on UTF-16 input.
pub(super) fn plain(block: Bytes) -> Result<Bytes, CliError> {
    let wide = block.starts_with(b"\xFF\xFE") || block.starts_with(b"\xFE\xFF");
    if wide && block.iter().take(64).any(|byte| *byte == 0) {
        let text =
            "standard input is UTF-16, which is not supported; convert it to UTF-8 first: iconv -f UTF-16 -t UTF-8";
        return Err(CliError::new(text));
    }
    Ok(if block.starts_with(b"\xEF\xBB\xBF") { block.slice(3..) } else { block })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_removed() {
        assert_eq!(plain("\u{FEFF}a\n".into()).expect("UTF-8"), "a\n");
        assert_eq!(plain("a\rb\r".into()).expect("one value"), "a\rb\r");
        assert_eq!(plain("a\rb\n".into()).expect("a value"), "a\rb\n");
        assert_eq!(plain(b"\xFF\xFEx\n"[..].into()).expect("bytes"), b"\xFF\xFEx\n"[..]);
        let error = plain(b"\xFF\xFEa\0\n"[..].into()).expect_err("UTF-16");
        assert!(error.to_string().contains("iconv"), "{error}");
    }
}
