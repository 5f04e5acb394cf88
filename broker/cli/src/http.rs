//! A client for the admin interface: one request with a JSON response, over HTTP or HTTPS.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_client::core::login::Credentials;
use millrace_client::{ClientError, Sasl, SecurityProblem, explain_tls_error};
use millrace_stores::http_client::{self, Protection};
use millrace_types::Secret;
use serde_json::Value;
use ureq::Error;
use ureq::http::Request;
use ureq::http::uri::Authority;

use super::error::CliError;
use super::exit_code::{EXIT_MISSING, EXIT_REFUSED, EXIT_UNREACHABLE};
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
pub(super) struct HttpClient<'a> {
    /// `host:port`.
    pub(super) address: &'a str,
    protection: Protection,
    credentials: Option<Credentials>,
    timeout: Duration,
}

impl<'a> HttpClient<'a> {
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
        let protection = match tls {
            Some(tls) => Protection::Tls(tls.rustls_config()?),
            // Unlike SCRAM, HTTP sends the password itself.
            None if settings.security.sasl().is_some() && !settings.trusts_network => Protection::Loopback,
            None => Protection::None,
        };
        let credentials = settings.security.sasl().map(Sasl::read_credentials).transpose()?;
        Ok(Self { address: address.trim_end_matches('/'), protection, credentials, timeout })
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

    /// Like [`HttpClient::ask`], but returns most statuses with their body. A response without content has the body
    /// `null`.
    ///
    /// # Errors
    /// No admin interface answers in time, or it refuses the connection or the login.
    pub(super) fn request(&self, method: &str, path: &str, body: Option<&Value>) -> Result<(u16, Value), CliError> {
        let address = self.address;
        let (status, answer) = self.exchange(method, path, body).map_err(|error| self.failed(error))?;
        let body = if status == 204 { Ok(Value::Null) } else { serde_json::from_slice(&answer) };
        let body = body.map_err(|_| self.malformed())?;
        let (code, problem) = match (status, &self.credentials) {
            (400, _) if body["error"] == "HTTPS_REQUIRED" => (EXIT_UNREACHABLE, format!("it needs HTTPS\n  {USE_TLS}")),
            (401, None) => (EXIT_REFUSED, format!("it needs a login\n  {LOG_IN}")),
            (401, Some(_)) => (EXIT_REFUSED, "the user name, password or token is wrong".to_owned()),
            _ => return Ok((status, body)),
        };
        Err(CliError::with_code(code, format!("the admin interface at {address} refuses the request: {problem}")))
    }

    /// Returns the value of the header `Authorization`.
    fn authorization(&self) -> Option<Secret> {
        let credentials = self.credentials.as_ref()?;
        match (credentials, credentials.user_and_password()) {
            (_, Some((user, password))) => {
                let pair = Secret::new(format!("{user}:{}", password.expose()));
                Some(format!("Basic {}", STANDARD.encode(pair.expose())).into())
            }
            (Credentials::Token(token), _) => Some(format!("Bearer {}", token.expose()).into()),
            _ => None,
        }
    }

    /// Sends a request, and returns the status and the body of the response.
    fn exchange(&self, method: &str, path: &str, body: Option<&Value>) -> Result<(u16, Vec<u8>), Error> {
        // Without this check, a forgotten port would mean port 80, and the text before an `@` would be a password.
        let is_host_and_port = |authority: Authority| authority.port_u16().is_some() && !self.address.contains('@');
        if !self.address.parse().is_ok_and(is_host_and_port) {
            return Err(std::io::Error::other("write HOST:PORT").into());
        }
        let scheme = if matches!(self.protection, Protection::Tls(_)) { "https" } else { "http" };
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{scheme}://{}{path}", self.address))
            .header("Connection", "close")
            .header("Content-Type", "application/json");
        if let Some(authorization) = self.authorization() {
            request = request.header("Authorization", authorization.expose().as_str());
        }
        let agent = http_client::agent(self.protection.clone(), self.timeout);
        let mut response = match (method, body) {
            ("GET" | "DELETE", None) => agent.run(request.body(())?),
            _ => agent.run(request.body(body.map(Value::to_string).unwrap_or_default())?),
        }?;
        Ok((response.status().as_u16(), response.body_mut().with_config().limit(RESPONSE_MAX).read_to_vec()?))
    }

    fn malformed(&self) -> CliError {
        CliError::new(format!("{}: this is not the response of an admin interface", self.address))
    }

    fn failed(&self, error: Error) -> CliError {
        let address = self.address;
        let error = match error {
            Error::TlsRequired => {
                return CliError::new(format!(
                    "{address}: the credentials would cross the network unencrypted, so they were not sent\n  Use \
                     --tls-ca FILE, or accept that with security.protocol=SASL_PLAINTEXT in --client-config."
                ));
            }
            Error::Protocol(_) | Error::LargeResponseHeader(..) | Error::BodyExceedsLimit(_) => {
                return self.malformed();
            }
            Error::Timeout(_) => std::io::Error::other(format!("no answer within {} s", self.timeout.as_secs())),
            other => other.into_io(),
        };
        let refusal = match &self.protection {
            Protection::Tls(config) => explain_tls_error(config, address, &error),
            _ => None,
        };
        let text = match refusal {
            Some(ClientError::Security { problem: SecurityProblem::NoTls, .. }) => {
                format!("{address} does not use HTTPS\n  Write --admin http://{address}.")
            }
            Some(refusal) => return refusal.into(),
            None => format!(
                "{address}: {error}\n  Is a broker's admin interface there? Name it with --admin. All commands but `partition describe` also take --bootstrap."
            ),
        };
        CliError::with_code(EXIT_UNREACHABLE, text)
    }
}

/// Percent-encodes a name for a path, so that characters such as `/` or `?` cannot change the URL's meaning.
pub fn segment(name: &str) -> String {
    let escape = |byte: u8| match byte {
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'-' | b'_' | b'.' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    name.bytes().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use millrace_client::Security;

    use super::*;

    fn settings(security: Security, trusts_network: bool) -> Settings {
        Settings { security, bootstrap: None, admin: None, trusts_network }
    }

    #[test]
    fn a_password_leaves_the_machine_unencrypted_only_if_the_file_allows_it() {
        for trusts_network in [false, true] {
            let settings = settings(Security::new().with_sasl(Sasl::scram_sha_256("a", "b")), trusts_network);
            let interface = HttpClient::new("HTTP://b:1/", &settings, Duration::MAX).unwrap();
            assert_eq!(matches!(interface.protection, Protection::Loopback), !trusts_network);
            assert_eq!(interface.authorization(), Some("Basic YTpi".into()));
        }
    }

    #[test]
    fn a_response_is_read_in_any_framing_and_leads_to_no_other_host() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap().to_string();
        let moved = format!("HTTP/1.1 302 Found\r\nLocation: http://{address}/moved\r\nContent-Length: 0\r\n\r\n");
        let cases = [
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n4\r\n1\r\n2\r\n0\r\n\r\n", "42"),
            ("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n7", "7"),
            (moved.as_str(), "this is not the response of an admin interface"),
            ("SSH-2.0-OpenSSH\r\n", "this is not the response of an admin interface"),
            ("", "no answer within"),
        ];
        let settings = settings(Security::new(), false);
        for (answer, expected) in cases {
            let timeout = Duration::from_millis(if answer.is_empty() { 500 } else { 60_000 });
            let interface = HttpClient::new(&address, &settings, timeout).unwrap();
            let outcome = std::thread::scope(|scope| {
                // The connection stays open until the request has ended.
                let _serving = (!answer.is_empty()).then(|| {
                    scope.spawn(|| {
                        let mut stream = server.accept().unwrap().0;
                        BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                        stream.write_all(answer.as_bytes()).map(|()| stream)
                    })
                });
                interface.ask("GET", "/", None).map_or_else(|error| error.to_string(), |body| body.to_string())
            });
            assert!(outcome == expected || expected.len() > 2 && outcome.contains(expected), "{answer}: {outcome}");
        }
    }

    #[test]
    fn a_name_cannot_leave_its_place_in_the_path() {
        assert_eq!(segment("a.b_C-1"), "a.b_C-1");
        assert_eq!(segment("a/b ?\r\né"), "a%2Fb%20%3F%0D%0A%C3%A9");
    }
}
