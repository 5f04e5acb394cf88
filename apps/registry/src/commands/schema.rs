//! `millrace schema`: list, show, register, check and delete schemas.

use std::io::Read;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use millrace_cli::CliResult;
use millrace_cli::admin::AdminFlags;
use millrace_cli::connect::{print, quietly};
use millrace_cli::error::CliError;
use millrace_cli::exit_code::{EXIT_MISSING, EXIT_REFUSED};
use millrace_cli::http::segment;
use millrace_cli::schemas::subject_and_version;
use millrace_schemas::format::{Format, MAX_SCHEMA_BYTES};
use millrace_schemas::registry::{Draft, Reference, topic_of};
use millrace_server::terminal::{Text, table};
use serde_json::{Value, json};

use super::guess::guess;

/// Flags of `millrace schema`.
#[derive(Debug, Args)]
pub(crate) struct SchemaArgs {
    #[command(flatten)]
    flags: AdminFlags,
    #[command(subcommand)]
    command: SchemaCommand,
}

#[derive(Debug, Subcommand)]
enum SchemaCommand {
    /// List the subjects, or the versions of one.
    #[command(after_help = "Examples:\n  millrace schema list\n  millrace schema list orders-value")]
    List {
        /// The subject.
        subject: Option<String>,
        /// Include those that are deleted, but not permanently.
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema.
    #[command(after_help = "Examples:\n  millrace schema get orders-value\n  millrace schema get --id 7")]
    Get {
        /// The subject.
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// A number, or `latest`.
        #[arg(default_value = "latest")]
        version: String,
        /// The id that records name.
        #[arg(long, conflicts_with = "subject")]
        id: Option<i32>,
    },
    /// Make a schema the next version of a subject, unless the subject has it.
    #[command(after_help = "Example:\n  millrace schema register orders-value order.avsc")]
    Register(FileArgs),
    /// Tell whether a schema could be the next version of a subject. The exit code is 5 if not.
    #[command(after_help = "Example:\n  millrace schema check orders-value order.avsc")]
    Check(FileArgs),
    /// Delete a subject or one version. Records that use it stay readable, unless the deletion is permanent.
    #[command(after_help = "Example:\n  millrace schema delete orders-value 3")]
    Delete {
        /// The subject.
        subject: String,
        /// The version; all by default.
        version: Option<u32>,
        /// Also remove the schemas that no other version has.
        #[arg(long)]
        permanent: bool,
    },
}

#[derive(Debug, Args)]
struct FileArgs {
    /// The subject, such as orders-value for the values of the topic orders.
    subject: String,
    /// The file with the schema, or - for standard input.
    file: PathBuf,
    /// avro, protobuf or json [default: by the content, or else by the file's extension].
    #[arg(long = "type", value_name = "TYPE", value_parser = format)]
    format: Option<Format>,
    /// A version that the schema imports under NAME; the latest without :VERSION. May be repeated.
    #[arg(long, value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    reference: Vec<Reference>,
}

fn format(name: &str) -> Result<Format, &'static str> {
    Format::from_name(name).ok_or("use avro, protobuf or json")
}

fn reference(text: &str) -> Result<Reference, &'static str> {
    let (name, target) = text.rsplit_once('=').ok_or("write NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    let (subject, version) = subject_and_version(target);
    Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version: version.unwrap_or(-1) })
}

impl FileArgs {
    fn body(&self) -> Result<Value, CliError> {
        let failed = |cause: &dyn std::fmt::Display| CliError::new(format!("{}: {cause}", self.file.display()));
        let source: Box<dyn Read> = match self.file.to_str() {
            Some("-") => Box::new(std::io::stdin()),
            _ => Box::new(std::fs::File::open(&self.file).map_err(|error| failed(&error))?),
        };
        let text = std::io::read_to_string(source.take(MAX_SCHEMA_BYTES as u64 + 1)).map_err(|error| failed(&error))?;
        if text.len() > MAX_SCHEMA_BYTES {
            return Err(failed(&format!("a schema has at most {MAX_SCHEMA_BYTES} bytes")));
        }
        let text = text.trim_start_matches('\u{feff}');
        let format = self.format.map_or_else(|| guess(&self.file, text), Ok).map_err(|cause| failed(&cause))?;
        let schema_type = Some(format.name().to_owned());
        let schema = Some(text.to_owned());
        let references = Some(self.reference.clone());
        Ok(json!(Draft { schema, schema_type, references, ..Draft::default() }))
    }
}

/// Runs the command.
///
/// # Errors
/// The registry refuses the request or cannot be reached, or `check` finds the schema incompatible.
pub(crate) fn run(SchemaArgs { flags, command }: &SchemaArgs) -> CliResult {
    quietly(match command {
        SchemaCommand::List { subject: None, deleted } => list_subjects(flags, *deleted),
        SchemaCommand::List { subject: Some(subject), deleted } => list_versions(flags, subject, *deleted),
        SchemaCommand::Get { subject, version, id } => {
            let of_subject =
                || format!("{}/versions/{}", path(subject.as_deref().unwrap_or_default()), segment(version));
            get(flags, &id.map_or_else(of_subject, |id| format!("/registry/schemas/ids/{id}")))
        }
        SchemaCommand::Register(args) => register(flags, args),
        SchemaCommand::Check(args) => check(flags, args),
        SchemaCommand::Delete { subject, version, permanent } => delete(flags, subject, *version, *permanent),
    })
}

fn path(subject: &str) -> String {
    format!("/registry/subjects/{}", segment(subject))
}

fn list_subjects(flags: &AdminFlags, deleted: bool) -> Result<(), CliError> {
    let subjects: Vec<String> = flags.ask("GET", &format!("/registry/subjects?deleted={deleted}"), None)?;
    subjects.into_iter().try_for_each(|subject| print(flags.json, &json!({"subject": subject}), || subject.clone()))
}

fn list_versions(flags: &AdminFlags, subject: &str, deleted: bool) -> Result<(), CliError> {
    let numbers: Vec<i32> = flags.ask("GET", &format!("{}/versions?deleted={deleted}", path(subject)), None)?;
    let mut rows = vec![["VERSION", "ID", "TYPE"].map(str::to_owned).to_vec()];
    for number in numbers {
        let version: Value = flags.ask("GET", &format!("{}/versions/{number}?deleted=true", path(subject)), None)?;
        if flags.json {
            print(true, &version, String::new)?;
        }
        let format = version["schemaType"].as_str().unwrap_or("AVRO");
        rows.push(vec![number.to_string(), version["id"].to_string(), format.to_owned()]);
    }
    if flags.json { Ok(()) } else { print(false, &Value::Null, || table(&rows)) }
}

fn get(flags: &AdminFlags, path: &str) -> Result<(), CliError> {
    let found: Value = flags.ask("GET", path, None)?;
    if flags.json {
        return print(true, &found, String::new);
    }
    // The terminal's escaping would turn a tab into text that no parser takes.
    let lines = found["schema"].as_str().unwrap_or_default().lines().map(|line| line.replace('\t', "    "));
    millrace_cli::connect::print_verbatim(Text::from(lines.collect::<Vec<_>>()))
}

fn register(flags: &AdminFlags, args: &FileArgs) -> Result<(), CliError> {
    let done: Value = flags.ask("POST", &format!("{}/versions", path(&args.subject)), Some(&args.body()?))?;
    print(flags.json, &done, || format!("Version {} of {} has the id {}.", done["version"], args.subject, done["id"]))
}

fn check(flags: &AdminFlags, args: &FileArgs) -> Result<(), CliError> {
    let path = format!("/registry/compatibility/subjects/{}/versions?verbose=true", segment(&args.subject));
    let verdict: Value = flags.ask("POST", &path, Some(&args.body()?))?;
    if verdict["is_compatible"] == true {
        // The first version of a subject must pass, but a mistyped subject must not look as if it had been compared.
        return print(flags.json, &verdict, || {
            let versions = flags.ask::<Value>("GET", &format!("{}/versions", self::path(&args.subject)), None);
            if versions.is_err_and(|error| error.code == EXIT_MISSING) {
                format!("{} has no version to compare with, so the schema would be its first.", args.subject)
            } else {
                format!("The schema is compatible with {}.", args.subject)
            }
        });
    }
    let reasons = verdict["messages"].as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned);
    print(flags.json, &verdict, || reasons.collect::<Vec<_>>())?;
    Err(CliError::with_code(EXIT_REFUSED, format!("the schema is not compatible with {}", args.subject)))
}

fn delete(flags: &AdminFlags, subject: &str, version: Option<u32>, is_permanent: bool) -> Result<(), CliError> {
    let path = path(subject) + &version.map(|number| format!("/versions/{number}")).unwrap_or_default();
    let soft = flags.ask::<Value>("DELETE", &path, None);
    // A permanent deletion needs a soft one, which may have happened earlier.
    let deleted = if is_permanent && soft.as_ref().err().is_none_or(|error| error.code == EXIT_MISSING) {
        flags.ask("DELETE", &format!("{path}?permanent=true"), None)?
    } else {
        soft?
    };
    if let Some(finding) = validation_finding(flags, subject) {
        millrace_cli::complain(&finding);
    }
    let numbers = deleted.as_array().cloned().unwrap_or_else(|| vec![deleted.clone()]);
    let list = numbers.iter().map(Value::to_string).collect::<Vec<_>>().join(", ");
    let how = if is_permanent { " permanently" } else { "" };
    let noun = if numbers.len() == 1 { "version" } else { "versions" };
    let document = json!({"subject": subject, "versions": numbers, "permanent": is_permanent});
    print(flags.json, &document, || format!("Deleted {noun} {list} of {subject}{how}."))
}

/// Returns the brokers' finding if the subject's topic has no schema left that passes its validation.
fn validation_finding(flags: &AdminFlags, subject: &str) -> Option<String> {
    let found: Value = flags.ask("GET", &format!("topics/{}/explain", segment(topic_of(subject)?)), None).ok()?;
    let mut findings = found["partitions"][0]["findings"].as_array()?.iter().filter_map(Value::as_str);
    findings.find(|finding| finding.contains(".schema.validation")).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_read_as_people_write_them() {
        let parts = |text| reference(text).map(|one| format!("{} {} {}", one.name, one.subject, one.version));
        assert_eq!(parts("https://a/b?c=d=money:2").as_deref(), Ok("https://a/b?c=d money 2"));
        assert_eq!([parts("a.B=b"), parts("a.B=b:latest")].map(Result::unwrap), ["a.B b -1"; 2]);
        assert!(parts("money").is_err());
    }
}
