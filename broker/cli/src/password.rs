//! Gets passwords and confirmations from the user. No command takes a password as an argument, because other users of
//! the machine can see arguments.

use std::io::{BufRead, IsTerminal, Read, Write};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use millrace_types::Secret;

use super::error::CliError;

/// The size limit of a password from standard input.
const PASSWORD_BYTES_MAX: usize = 4096;

/// Returns the password with which `user` logs in.
pub(super) fn of_login(user: &str) -> Result<Secret, CliError> {
    match std::env::var("MILLRACE_PASSWORD") {
        Ok(password) if !password.is_empty() => Ok(password.into()),
        _ => prompt(&format!("Password of {user}: "), "set MILLRACE_PASSWORD"),
    }
}

/// Asks on the terminal without an echo. `otherwise` names the way for scripts.
fn prompt(question: &str, otherwise: &str) -> Result<Secret, CliError> {
    let impossible = || CliError::new(format!("there is no terminal to ask for the password; {otherwise}"));
    if !std::io::stdin().is_terminal() && !std::io::stderr().is_terminal() {
        return Err(impossible());
    }
    rpassword::prompt_password(question).map(Secret::new).map_err(|error| match error.kind() {
        std::io::ErrorKind::Interrupted | std::io::ErrorKind::UnexpectedEof => CliError::new("no password was entered"),
        _ => impossible(),
    })
}

/// Flags for the source of a new password, which is a prompt by default.
#[derive(Debug, Args)]
pub(super) struct NewPassword {
    /// Read the new password from standard input.
    #[arg(long)]
    password_stdin: bool,
    /// Make up a random password, and print it.
    #[arg(long, conflicts_with = "password_stdin")]
    pub(super) generate: bool,
}

impl NewPassword {
    /// Returns the new password of `user`.
    pub(super) fn obtain(&self, user: &str) -> Result<Secret, CliError> {
        if self.generate {
            return Ok(generate());
        }
        if self.password_stdin {
            return one_line(std::io::stdin().lock());
        }
        let otherwise = "use --password-stdin or --generate";
        let password = prompt(&format!("New password of {user}: "), otherwise)?;
        if prompt("Again: ", otherwise)? != password {
            return Err(CliError::new("the two passwords differ"));
        }
        Ok(password)
    }
}

/// Returns a random password of 192 bits, whose characters need no quoting in any file.
fn generate() -> Secret {
    URL_SAFE_NO_PAD.encode(millrace_server::random::bytes::<24>()).into()
}

fn one_line(input: impl BufRead) -> Result<Secret, CliError> {
    let mut text = String::with_capacity(PASSWORD_BYTES_MAX + 3);
    let read = input.take(PASSWORD_BYTES_MAX as u64 + 3).read_line(&mut text);
    let text = Secret::new(text);
    read.map_err(|error| CliError::new(format!("cannot read the password: {error}")))?;
    match text.expose().trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err(CliError::new("standard input has no password")),
        password if password.len() > PASSWORD_BYTES_MAX => Err(CliError::new("the password is longer than 4096 bytes")),
        password => Ok(password.into()),
    }
}

/// Asks `question` on the terminal, and fails unless the answer is yes.
pub async fn confirm(question: String) -> Result<(), CliError> {
    if !std::io::stdin().is_terminal() {
        return Err(CliError::new(format!("{question} Confirm with --yes; nothing was changed")));
    }
    // The answer is read on another thread, so that Ctrl-C still ends the command.
    let ask = move || {
        write!(std::io::stderr(), "{} [y/N] ", millrace_server::terminal::Text::message(&question))?;
        let mut answer = String::new();
        std::io::stdin().lock().take(64).read_line(&mut answer).map(|_| answer)
    };
    let answer = tokio::task::spawn_blocking(ask).await.map_err(std::io::Error::other)??;
    let is_yes = matches!(answer.trim().to_lowercase().as_str(), "y" | "yes");
    if is_yes { Ok(()) } else { Err(CliError::new("nothing was changed")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_from_a_pipe_loses_only_its_line_ending() {
        for input in [" p w \n", " p w \r\nmore", "\u{feff} p w "] {
            assert_eq!(one_line(input.as_bytes()).unwrap().expose(), " p w ");
        }
        assert!(one_line(&b"\n"[..]).is_err() && one_line(&[b'x'; 5000][..]).is_err());
    }
}
