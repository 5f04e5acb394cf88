//! `millrace user`: add, list and delete users, and change their passwords.

use clap::{Args, Subcommand};
use millrace_client::admin::ScramCredential;
use millrace_client::{Admin, ClientError};
use millrace_types::shell::fill;
use millrace_types::{ErrorCode, ScramMechanism};
use serde_json::json;

use super::CliResult;
use super::connect::{ConnectFlags, block_on, settle, table};
use super::error::CliError;
use super::exit_code::EXIT_REFUSED;
use super::password::NewPassword;
use super::values::user_name;

/// Flags of `millrace user`.
#[derive(Debug, Args)]
pub struct UserArgs {
    #[command(flatten)]
    connect: ConnectFlags,
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user, who can then log in with SCRAM or PLAIN. Permissions come from `millrace acl add`.
    #[command(after_help = "Examples:\n  millrace user add alice\n  millrace user add shop --generate\n  \
                            millrace user add shop --password-stdin < password.txt")]
    #[command(visible_alias = "create")]
    Add(SetArgs),
    /// Change the password of a user. The sessions with the old password end.
    #[command(after_help = "Example:\n  millrace user password alice")]
    Password(SetArgs),
    /// List the users with their mechanisms.
    #[command(after_help = "Example:\n  millrace user list --json")]
    List,
    /// Delete users, and end their sessions. Their ACLs and quotas stay.
    #[command(after_help = "Example:\n  millrace user delete alice bob")]
    Delete {
        /// Names of the users.
        #[arg(required = true, value_parser = user_name)]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
struct SetArgs {
    /// Name of the user.
    #[arg(value_parser = user_name)]
    name: String,
    #[command(flatten)]
    password: NewPassword,
    /// SCRAM-SHA-256 or SCRAM-SHA-512 [default: both, or those that the user has].
    #[arg(long, value_delimiter = ',')]
    mechanism: Vec<ScramMechanism>,
    /// Rounds of hashing, from 4096 to 16384 [default: 4096, or those that the user has].
    #[arg(long, value_parser = clap::value_parser!(u32).range(4096..=16_384))]
    iterations: Option<u32>,
}

/// Runs the command.
///
/// # Errors
/// The cluster refused the request or cannot be reached.
pub(super) fn run(UserArgs { connect, command }: &UserArgs) -> CliResult {
    block_on(async {
        let admin = connect.admin().await?;
        let result = match command {
            UserCommand::Add(args) => add(connect, &admin, args).await,
            UserCommand::Password(args) => change_password(connect, &admin, args).await,
            UserCommand::List => list(connect, &admin).await,
            UserCommand::Delete { names } => delete(connect, &admin, names).await,
        };
        admin.close().await;
        result
    })
}

/// Returns the credentials of a user. The list is empty if there is no such user.
async fn credentials_of(admin: &Admin, name: &str) -> Result<Vec<ScramCredential>, ClientError> {
    match admin.describe_users(&[name]).await?.pop() {
        Some((_, Err(error))) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(Vec::new()),
        found => found.map_or_else(|| Ok(Vec::new()), |(_, credentials)| credentials),
    }
}

async fn existing(admin: &Admin, name: &str) -> Result<Vec<ScramCredential>, CliError> {
    let missing = || CliError::missing(format!("there is no user {name}\n  `millrace user list` lists the users."));
    Some(credentials_of(admin, name).await?).filter(|credentials| !credentials.is_empty()).ok_or_else(missing)
}

async fn add(connect: &ConnectFlags, admin: &Admin, args: &SetArgs) -> Result<(), CliError> {
    let meaning = match args.name.as_str() {
        "ANONYMOUS" => Some("clients without a login"),
        "*" => Some("all users"),
        _ => None,
    };
    if let Some(meaning) = meaning {
        return Err(CliError::with_code(EXIT_REFUSED, format!("{} stands for {meaning}: use another name", args.name)));
    }
    if !credentials_of(admin, &args.name).await?.is_empty() {
        let hint = fill("`millrace user password NAME` changes its password.", &[("NAME", &args.name)]);
        let text = format!("the user {} exists already\n  {hint}", args.name);
        return Err(CliError::with_code(EXIT_REFUSED, text));
    }
    let defaults = if args.mechanism.is_empty() { &ScramCredential::BOTH[..] } else { &[] };
    set(connect, admin, args, defaults, "added").await
}

async fn change_password(connect: &ConnectFlags, admin: &Admin, args: &SetArgs) -> Result<(), CliError> {
    set(connect, admin, args, &existing(admin, &args.name).await?, "changed").await
}

/// Sets the password for the mechanisms of `known` and for those of `--mechanism`. Leaving out one that the user has
/// would keep the old password valid.
async fn set(
    connect: &ConnectFlags,
    admin: &Admin,
    args: &SetArgs,
    known: &[ScramCredential],
    done: &str,
) -> Result<(), CliError> {
    let credential = |default: ScramCredential| {
        let known = known.iter().find(|known| known.mechanism == default.mechanism);
        let base = known.copied().or_else(|| args.mechanism.contains(&default.mechanism).then_some(default))?;
        Some(ScramCredential { iterations: args.iterations.unwrap_or(base.iterations), ..base })
    };
    let credentials: Vec<ScramCredential> = ScramCredential::BOTH.into_iter().filter_map(credential).collect();
    let name = &args.name;
    let password = args.password.obtain(&args.name)?;
    admin.set_password(name, &password, &credentials).await.map_err(|error| CliError::about(name, &error))?;
    let mut document = json!({"name": name, "result": done});
    let mut text = vec![format!("{done} {name}")];
    if args.password.generate {
        document["password"] = password.expose().as_str().into();
        text.push(format!("password: {}", password.expose()));
    }
    connect.print(&document, || text)
}

async fn list(connect: &ConnectFlags, admin: &Admin) -> Result<(), CliError> {
    let mut rows = vec![["USER", "MECHANISMS", "ITERATIONS"].map(str::to_owned).to_vec()];
    for (name, credentials) in admin.describe_users(&[]).await? {
        let credentials = credentials.map_err(|error| CliError::about(&name, &error))?;
        if connect.json {
            let one = |it: &ScramCredential| json!({"mechanism": it.mechanism, "iterations": it.iterations});
            let credentials: Vec<_> = credentials.iter().map(one).collect();
            connect.print(&json!({"name": name, "credentials": credentials}), String::new)?;
            continue;
        }
        let column = |cell: fn(&ScramCredential) -> String| credentials.iter().map(cell).collect::<Vec<_>>().join(",");
        rows.push(vec![name.clone(), column(|it| it.mechanism.to_string()), column(|it| it.iterations.to_string())]);
    }
    if connect.json { Ok(()) } else { connect.print(&json!(null), || table(&rows)) }
}

async fn delete(connect: &ConnectFlags, admin: &Admin, names: &[String]) -> Result<(), CliError> {
    let mut outcomes = Vec::new();
    for name in names {
        let outcome = async {
            let mechanisms: Vec<_> = existing(admin, name).await?.iter().map(|it| it.mechanism).collect();
            admin.delete_credentials(name, &mechanisms).await.map_err(|error| CliError::about(name, &error))
        };
        outcomes.push((name.clone(), outcome.await));
    }
    settle(connect, "deleted", outcomes)
}
