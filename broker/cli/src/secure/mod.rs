//! `millrace secure`: creates the CA, the certificates, the cluster key and the first administrator of a cluster.
//!
//! ```text
//! DIRECTORY/authority.pem     the CA with its key        DIRECTORY/brokers/HOST/   for `millrace --secure`
//! DIRECTORY/cluster.key       the secret of the brokers  DIRECTORY/clients/        the CA's certificate, and settings
//! DIRECTORY/users.json        the salted credentials of the administrator
//! ```
//!
//! The command keeps every file that exists. So a second run adds brokers, and finishes a run that was interrupted.

mod administrator;
mod authority;
mod files;
mod hosts;
mod instructions;

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use millrace_server::config::{expand, security_dir};
use millrace_types::Secret;

use super::CliResult;
use super::error::CliError;
use authority::{Authority, CertificateUsage};
use files::FileAccess;
use hosts::Hosts;

/// Flags of `millrace secure`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  millrace secure\n  millrace secure --broker b1.example --broker \
                        b2.example,10.0.0.2 --broker b3.example\n  millrace secure --renew")]
pub struct SecureArgs {
    /// The directory to create, or to add to.
    #[arg(value_name = "DIRECTORY", default_value = "millrace-secure")]
    directory: String,
    /// The host name or IP address of one broker, followed by its other names. May be repeated [default: localhost].
    #[arg(long, value_name = "HOST[,...]")]
    broker: Vec<Hosts>,
    /// The name of the first administrator [default: admin].
    #[arg(long, value_name = "NAME", value_parser = administrator::name)]
    administrator: Option<String>,
    /// Also issue a certificate with the subject CN=NAME, for a client that logs in with it. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = administrator::name)]
    client: Vec<String>,
    /// The number of days for which new certificates are valid.
    #[arg(long, value_name = "NUMBER", default_value_t = 730, value_parser = clap::value_parser!(u16).range(1..=3_650))]
    days: u16,
    /// Replace the certificates of the named brokers and clients, or of all brokers if none is named.
    #[arg(long)]
    renew: bool,
}

/// Runs the command.
///
/// # Errors
/// A file cannot be read or written, or contradicts the flags.
pub(super) fn run(args: &SecureArgs) -> CliResult {
    let root = PathBuf::from(expand(&args.directory)?);
    let root = std::path::absolute(&root).map_err(|error| files::failed("use", &root, &error))?;
    let known = hosts::known(&root.join("brokers"))?;
    if args.renew && !root.join(authority::FILE).exists() {
        return Err(format!("{} has no CA, so there is nothing to renew", root.display()).into());
    }
    let brokers = match (&args.broker[..], &args.client[..]) {
        ([], _) if known.is_empty() => vec![Hosts::localhost()],
        ([], []) => known.clone(),
        (named, _) => named.to_vec(),
    };
    let first = known.iter().chain(&brokers).next();
    let authority = Authority::open(&root, !known.is_empty())?;
    files::write(&root.join("clients").join(security_dir::CA), authority.certificate(), FileAccess::Everybody)?;
    let key = files::keep_or_create(&root.join(security_dir::CLUSTER_KEY), || Ok(cluster_key()))?;
    let users = administrator::ensure(&root, args.administrator.as_deref(), first)?;
    let mut lines = Vec::new();
    for hosts in &brokers {
        let folder = root.join("brokers").join(hosts.folder());
        files::write(&folder.join(security_dir::CA), authority.certificate(), FileAccess::Everybody)?;
        files::write(&folder.join(security_dir::CLUSTER_KEY), key.expose(), FileAccess::Owner)?;
        files::write(&folder.join(security_dir::USERS), users.expose(), FileAccess::Owner)?;
        let before = known.iter().find(|known| known.folder() == hosts.folder());
        let hosts = before.map_or_else(|| hosts.clone(), |before| before.with(hosts));
        let is_due = args.renew || before != Some(&hosts);
        let file = folder.join(security_dir::CERTIFICATE);
        lines.push(issue(&authority, &file, &CertificateUsage::Broker(&hosts), args.days, is_due)?);
    }
    for name in &args.client {
        let file = root.join("clients").join(format!("{name}.client.pem"));
        lines.push(issue(&authority, &file, &CertificateUsage::Client(name), args.days, args.renew || !file.exists())?);
    }
    let text = instructions::text(&root, &lines, first, &administrator::name_in(&root)?);
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

/// Writes a certificate if it `is_due`, and returns the line that reports it.
fn issue(
    authority: &Authority,
    file: &Path,
    purpose: &CertificateUsage<'_>,
    days: u16,
    is_due: bool,
) -> Result<String, CliError> {
    if !is_due {
        return Ok(format!("kept   {}", file.display()));
    }
    let (pem, until) = authority.issue(purpose, days)?;
    files::write(file, pem.expose(), FileAccess::Owner)?;
    Ok(format!("issued {}, valid until {until}", file.display()))
}

/// Returns the text of a new `cluster.key.file`.
fn cluster_key() -> Secret {
    let digits: String = millrace_server::random::bytes::<32>().iter().map(|byte| format!("{byte:02x}")).collect();
    Secret::new(digits + "\n")
}
