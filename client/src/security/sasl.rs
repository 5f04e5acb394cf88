//! The settings of a login: a user with a password, or a source of tokens.

use std::fmt;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use millrace_types::{SaslMechanism, ScramMechanism, Secret};

use crate::core::login::Credentials;
use crate::error::{ClientError, Result};
use crate::secret_file::read_at_most;

/// The size limit of a token file. Brokers accept 512 KiB in a login by default.
const TOKEN_BYTES_MAX: u64 = 512 << 10;

/// A token, or the reason why there is none.
type Token = std::result::Result<Secret, String>;

/// A SASL mechanism with its credentials. The client logs in again before a broker ends its session (KIP-368).
#[derive(Clone)]
pub struct Sasl(Kind);

#[derive(Clone)]
enum Kind {
    Fixed(Credentials),
    TokenFile(PathBuf),
    TokenProvider(Arc<dyn Fn() -> BoxFuture<'static, Token> + Send + Sync>),
}

impl Sasl {
    /// PLAIN, which sends the password to the broker.
    #[must_use]
    pub fn plain(user: impl Into<String>, password: impl Into<Secret>) -> Self {
        Credentials::Plain { user: user.into(), password: password.into() }.into()
    }

    /// SCRAM-SHA-256. The password stays in the client, and the broker must prove that it knows the user's keys.
    #[must_use]
    pub fn scram_sha_256(user: impl Into<String>, password: impl Into<Secret>) -> Self {
        Credentials::Scram { mechanism: ScramMechanism::Sha256, user: user.into(), password: password.into() }.into()
    }

    /// SCRAM-SHA-512, which is like [`Sasl::scram_sha_256`] with a longer hash.
    #[must_use]
    pub fn scram_sha_512(user: impl Into<String>, password: impl Into<Secret>) -> Self {
        Credentials::Scram { mechanism: ScramMechanism::Sha512, user: user.into(), password: password.into() }.into()
    }

    /// OAUTHBEARER with one token. The client stops working when the token expires.
    #[must_use]
    pub fn token(token: impl Into<Secret>) -> Self {
        Credentials::Token(token.into()).into()
    }

    /// OAUTHBEARER with the token in a file. The client reads the file for each login, so another program can renew it.
    #[must_use]
    pub fn token_file(path: impl Into<PathBuf>) -> Self {
        Self(Kind::TokenFile(path.into()))
    }

    /// OAUTHBEARER with tokens from `provider`, which is called for each login and so should cache its token.
    ///
    /// If the provider fails or takes longer than `connect_timeout`, the client calls it again after a backoff.
    #[must_use]
    pub fn token_provider<F, E>(provider: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = std::result::Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        let convert = |token: std::result::Result<String, E>| token.map(Secret::new).map_err(|error| error.to_string());
        Self(Kind::TokenProvider(Arc::new(move || provider().map(convert).boxed())))
    }

    /// The mechanism.
    #[must_use]
    pub fn mechanism(&self) -> SaslMechanism {
        self.credentials().map_or(SaslMechanism::OAuthBearer, Credentials::mechanism)
    }

    /// The credentials, or `None` if tokens come from a file or a provider.
    #[must_use]
    pub fn credentials(&self) -> Option<&Credentials> {
        match &self.0 {
            Kind::Fixed(credentials) => Some(credentials),
            Kind::TokenFile(_) | Kind::TokenProvider(_) => None,
        }
    }

    /// Returns the credentials as they are now, for a connection of your own. It reads a token file.
    ///
    /// # Errors
    /// The token file cannot be read, or tokens come from a provider.
    pub fn read_credentials(&self) -> Result<Credentials> {
        let credentials = match &self.0 {
            Kind::Fixed(credentials) => credentials.clone(),
            Kind::TokenFile(path) => Credentials::Token(read_token(path).map_err(ClientError::config)?),
            Kind::TokenProvider(_) => return Err(ClientError::config("only a client can call a token provider")),
        };
        credentials.validate().map(|()| credentials)
    }

    /// Finds the mistakes that need no broker to be noticed.
    pub(crate) fn validate(&self) -> Result<()> {
        match &self.0 {
            Kind::Fixed(_) | Kind::TokenFile(_) => self.read_credentials().map(drop),
            Kind::TokenProvider(_) => Ok(()),
        }
    }

    /// Gets a token from the file or the provider.
    pub(crate) async fn fetch_token(self) -> Token {
        match self.0 {
            Kind::Fixed(_) => Err("the login has no source of tokens".to_owned()),
            Kind::TokenFile(path) => {
                tokio::task::spawn_blocking(move || read_token(&path)).await.map_err(|error| error.to_string())?
            }
            Kind::TokenProvider(provider) => provider().await,
        }
    }
}

impl From<Credentials> for Sasl {
    fn from(credentials: Credentials) -> Self {
        Self(Kind::Fixed(credentials))
    }
}

impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::Fixed(credentials) => credentials.fmt(f),
            Kind::TokenFile(path) => f.debug_tuple("TokenFile").field(path).finish(),
            Kind::TokenProvider(_) => f.write_str("TokenProvider"),
        }
    }
}

fn read_token(path: &Path) -> Token {
    let failed = |reason: &dyn fmt::Display| format!("cannot read the token file {}: {reason}", path.display());
    let bytes = read_at_most(path, TOKEN_BYTES_MAX).map_err(|error| failed(&error))?;
    let bytes = bytes.ok_or_else(|| failed(&"it is larger than 512 KiB"))?;
    let text = std::str::from_utf8(bytes.expose()).map_err(|_| failed(&"it is not text"))?;
    Ok(text.trim_start_matches('\u{feff}').trim().into())
}
