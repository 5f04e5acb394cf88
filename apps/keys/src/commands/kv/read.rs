//! `millrace kv get`, `list` and `watch`.

use std::ffi::OsStr;
use std::io::IsTerminal;

use millrace_cli::connect::{ConnectFlags, table};
use millrace_cli::error::CliError;
use millrace_cli::lag::number;
use millrace_cli::printer::{Printer, while_open};
use millrace_client::kv::Entry;
use millrace_server::terminal::Text;
use millrace_services::records::form::put;
use serde_json::Value;

use super::args::{Keys, StoreFlags};
use super::{bytes, open};

/// Prints the bytes of the value unchanged. Only a terminal gets a line end after them.
pub(super) async fn get(connect: &ConnectFlags, place: &StoreFlags, key: &OsStr) -> Result<(), CliError> {
    let entry = open(connect, place).await?.get(bytes(key)).await?;
    let entry = entry.ok_or_else(|| CliError::missing(format!("{} has no key {}", place.topic, key.display())))?;
    let mut printer = Printer::default();
    if connect.json {
        printer.line(&Line::of(&entry).text(true));
    } else {
        printer.text.extend_from_slice(&entry.value);
        printer.text.extend((std::io::stdout().is_terminal() && !entry.value.ends_with(b"\n")).then_some(b'\n'));
    }
    printer.flush().await
}

pub(super) async fn list(connect: &ConnectFlags, keys: &Keys) -> Result<(), CliError> {
    let page = open(connect, &keys.place).await?.list(bytes(&keys.prefix)).await?;
    let mut printer = Printer::default();
    let lines = page.entries.iter().map(Line::of);
    if connect.json {
        lines.for_each(|line| printer.line(&line.text(true)));
    } else {
        let mut rows = vec![["KEY", "REVISION", "TOKEN", "VALUE"].map(str::to_owned).to_vec()];
        rows.extend(lines.map(|Line { key, value, revision, token }| {
            vec![lossy(key), revision.to_string(), number(token), lossy(value.unwrap_or_default())]
        }));
        printer.line(&table(&rows).into());
    }
    printer.flush().await
}

/// Prints in the order of revisions, so that a script can go on after the last line that it has read.
pub(super) async fn watch(connect: &ConnectFlags, keys: &Keys, from: Option<i64>) -> Result<(), CliError> {
    let store = open(connect, &keys.place).await?;
    let mut printer = Printer::default();
    let from = match from {
        Some(from) => from,
        None => {
            let mut page = store.list(bytes(&keys.prefix)).await?;
            // Later pages can have newer records, which the watch delivers.
            page.entries.retain(|entry| entry.revision < page.end);
            page.entries.sort_unstable_by_key(|entry| entry.revision);
            page.entries.iter().for_each(|entry| printer.line(&Line::of(entry).text(connect.json)));
            page.end
        }
    };
    let mut watch = store.watch_prefix(bytes(&keys.prefix), from).await?;
    loop {
        printer.flush().await?;
        let Some(change) = while_open(watch.next()).await.transpose()? else { return Ok(()) };
        let key = &change.key[..];
        let value = change.value.as_deref();
        printer.line(&Line { key, value, revision: change.revision, token: change.token }.text(connect.json));
    }
}

/// An entry or a change.
struct Line<'a> {
    key: &'a [u8],
    value: Option<&'a [u8]>,
    revision: i64,
    token: Option<i64>,
}

impl<'a> Line<'a> {
    fn of(entry: &'a Entry) -> Self {
        let token = entry.lease.map(|lease| lease.token);
        Self { key: &entry.key, value: Some(&entry.value), revision: entry.revision, token }
    }

    fn text(&self, as_json: bool) -> Text {
        let Self { key, value, revision, token } = *self;
        if as_json {
            let mut document = serde_json::Map::new();
            put(&mut document, "key", Some(key));
            put(&mut document, "value", value);
            document.insert("revision".to_owned(), revision.into());
            document.extend(token.map(|token| ("token".to_owned(), token.into())));
            return Text::json(&Value::Object(document).to_string());
        }
        match value {
            Some(value) => format!("{revision} put {} {}", lossy(key), lossy(value)).into(),
            None => format!("{revision} delete {}", lossy(key)).into(),
        }
    }
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
