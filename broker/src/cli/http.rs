//! A client for the admin interface: one request with a JSON response, over HTTP or HTTPS.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_client::core::login::Credentials;
use millrace_client::{ClientError, Sasl, SecurityProblem, explain_tls_error};
use millrace_types::Secret;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use serde_json::Value;

use super::connect::{CliError, EXIT_MISSING, EXIT_REFUSED, EXIT_UNREACHABLE};
use super::security::Settings;
use super::security_advice::{LOG_IN, USE_TLS};

/// The largest response, in bytes.
const RESPONSE_MAX: u64 = 64 << 20;

/// The default address of a broker's admin interface.
const DEFAULT_ADDRESS: &str = "127.0.0.1:9644";

/// Returns the addresses of `--admin`, or else those of `admin.url` in the file, or else the default.
pub(super) fn addresses(flag: &[String], settings: &Settings) -> Vec<String> {
    if !flag.is_empty() {
        return flag.to_vec();
    }
    settings.admin.as_deref().unwrap_or(DEFAULT_ADDRESS).split(',').map(|address| address.trim().to_owned()).collect()
}

/// The admin interface of one broker, and the way to talk to it.
pub(super) struct Interface<'a> {
    /// `host:port`.
    pub(super) address: &'a str,
    tls: Option<Arc<rustls::ClientConfig>>,
    credentials: Option<Credentials>,
    trusts_network: bool,
    timeout: Duration,
}

impl<'a> Interface<'a> {
    /// Prepares requests to `url`. Without `http://` or `https://` before `host:port`, `settings` decide about TLS.
    ///
    /// # Errors
    /// The files of `settings` cannot be used.
    pub(super) fn new(url: &'a str, settings: &Settings, timeout: Duration) -> Result<Self, CliError> {
        let configured = settings.security.tls().cloned();
        let (address, tls) = match url.split_once("://") {
            Some((scheme, address)) if scheme.eq_ignore_ascii_case("http") => (address, None),
            Some((scheme, address)) if scheme.eq_ignore_ascii_case("https") => {
                (address, Some(configured.unwrap_or_default()))
            }
            Some(_) => return Err(CliError::new(format!("{url}: write HOST:PORT, or https://HOST:PORT"))),
            None => (url, configured),
        };
        Ok(Self {
            address: address.trim_end_matches('/'),
            tls: tls.map(|tls| tls.rustls_config()).transpose()?,
            credentials: settings.security.sasl().map(Sasl::read_credentials).transpose()?,
            trusts_network: settings.trusts_network,
            timeout,
        })
    }

    /// Sends a request, and returns the JSON response.
    ///
    /// # Errors
    /// The interface cannot be reached in time, or refused the request. The error contains its reason.
    pub(super) fn ask(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Value, CliError> {
        let (status, body) = self.request(method, path, body)?;
        if status == 200 {
            return Ok(body);
        }
        let code = if status == 404 { EXIT_MISSING } else { EXIT_REFUSED };
        let part = |name: &str| body[name].as_str().unwrap_or("?").to_owned();
        Err(CliError::with_code(code, format!("{}: {}: {}", self.address, part("error"), part("message"))))
    }

    /// Like [`Interface::ask`], but returns most statuses with their body. A response without content has the body
    /// `null`.
    ///
    /// # Errors
    /// No admin interface answers in time, or it refuses the connection or the login.
    pub(super) fn request(&self, method: &str, path: &str, body: Option<&Value>) -> Result<(u16, Value), CliError> {
        let address = self.address;
        let stream = self.connect().map_err(|error| self.unreachable(&error))?;
        let authorization = self.authorization(stream.peer_addr()?.ip().to_canonical().is_loopback())?;
        let body = body.map(Value::to_string).unwrap_or_default();
        // With HTTP/1.0, the response ends when the server closes the connection.
        let request = Secret::new(format!(
            "{method} {path} HTTP/1.0\r\nHost: {address}\r\n{}Content-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            authorization.expose(),
            body.len()
        ));
        let answer = self.exchange(stream, request.expose().as_bytes()).map_err(|error| self.unreachable(&error))?;
        let text = String::from_utf8_lossy(&answer);
        let malformed = || CliError::new(format!("{address}: this is not the response of an admin interface"));
        let (head, body) = text.split_once("\r\n\r\n").ok_or_else(malformed)?;
        let status: u16 = head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or_else(malformed)?;
        let body = if status == 204 { Value::Null } else { serde_json::from_str(body).map_err(|_| malformed())? };
        let (code, problem) = match (status, &self.credentials) {
            (400, _) if body["error"] == "HTTPS_REQUIRED" => (EXIT_UNREACHABLE, format!("it needs HTTPS\n  {USE_TLS}")),
            (401, None) => (EXIT_REFUSED, format!("it needs a login\n  {LOG_IN}")),
            (401, Some(_)) => (EXIT_REFUSED, "the user name, password or token is wrong".to_owned()),
            _ => return Ok((status, body)),
        };
        Err(CliError::with_code(code, format!("the admin interface at {address} refuses the request: {problem}")))
    }

    /// Returns the header line with the credentials, or an empty text. Unlike SCRAM, HTTP sends the password itself.
    fn authorization(&self, is_loopback: bool) -> Result<Secret, CliError> {
        let Some(credentials) = &self.credentials else { return Ok(Secret::default()) };
        if self.tls.is_none() && !is_loopback && !self.trusts_network {
            let text = format!(
                "{}: the credentials would cross the network unencrypted, so they were not sent\n  Use --tls-ca FILE, \
                 or accept that with security.protocol=SASL_PLAINTEXT in --client-config.",
                self.address
            );
            return Err(CliError::new(text));
        }
        Ok(match (credentials, credentials.user_and_password()) {
            (_, Some((user, password))) => {
                let pair = Secret::new(format!("{user}:{}", password.expose()));
                format!("Authorization: Basic {}\r\n", STANDARD.encode(pair.expose())).into()
            }
            (Credentials::Token(token), _) => format!("Authorization: Bearer {}\r\n", token.expose()).into(),
            _ => Secret::default(),
        })
    }

    fn connect(&self) -> std::io::Result<TcpStream> {
        let mut failed = std::io::Error::new(ErrorKind::NotFound, "no such address");
        for address in self.address.to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, self.timeout) {
                Ok(stream) => return Ok(stream),
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    /// Sends `request`, and returns the raw response.
    fn exchange(&self, stream: TcpStream, request: &[u8]) -> std::io::Result<Vec<u8>> {
        stream.set_read_timeout(Some(self.timeout))?;
        stream.set_write_timeout(Some(self.timeout))?;
        let Some(config) = &self.tls else { return converse(stream, request) };
        let host = self.address.rsplit_once(':').map_or(self.address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
        let session = ClientConnection::new(Arc::clone(config), name).map_err(std::io::Error::other)?;
        converse(StreamOwned::new(session, stream), request)
    }

    fn unreachable(&self, error: &std::io::Error) -> CliError {
        let address = self.address;
        let text = match self.tls.as_ref().and_then(|config| explain_tls_error(config, address, error)) {
            Some(ClientError::Security { problem: SecurityProblem::NoTls, .. }) => {
                format!("{address} does not use HTTPS\n  Write --admin http://{address}.")
            }
            Some(refusal) => return refusal.into(),
            None => {
                // The operating system reports a read timeout as "resource temporarily unavailable".
                let is_late = error.kind() == ErrorKind::WouldBlock;
                let late = || format!("no answer within {} s", self.timeout.as_secs());
                let error = if is_late { late() } else { error.to_string() };
                format!("{address}: {error}\n  Is a broker's admin interface there? Name it with --admin.")
            }
        };
        CliError::with_code(EXIT_UNREACHABLE, text)
    }
}

fn converse(mut stream: impl Read + Write, request: &[u8]) -> std::io::Result<Vec<u8>> {
    stream.write_all(request)?;
    let mut answer = Vec::new();
    match stream.take(RESPONSE_MAX).read_to_end(&mut answer) {
        // A server may close the connection abruptly after its response. A truncated response is not valid JSON.
        Err(error) if answer.is_empty() || error.kind() == ErrorKind::WouldBlock => Err(error),
        _ => Ok(answer),
    }
}

#[cfg(test)]
mod tests {
    use millrace_client::Security;

    use super::*;

    #[test]
    fn a_password_leaves_the_machine_unencrypted_only_if_the_file_allows_it() {
        for (trusts_network, is_loopback, is_sent) in [(false, false, false), (false, true, true), (true, false, true)]
        {
            let security = Security::new().with_sasl(Sasl::scram_sha_256("a", "b"));
            let settings = Settings { security, bootstrap: None, admin: None, trusts_network };
            let header = Interface::new("HTTP://b:1/", &settings, Duration::MAX).unwrap().authorization(is_loopback);
            assert_eq!(header.ok(), is_sent.then(|| "Authorization: Basic YTpi\r\n".into()));
        }
    }
}
