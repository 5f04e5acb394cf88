//! Reads only TLS and the login from a client's file, so that keys about anything else cannot stop a program.

use std::path::Path;

use super::foreign::{self, Harm};
use crate::error::{ClientError, Result};
use crate::properties::{Properties, joined};
use crate::security::Security;

impl Security {
    /// Reads the text of a properties file. Other keys than these are ignored, if they pass
    /// [`Properties::check_security`].
    ///
    /// | setting | Java | librdkafka |
    /// | --- | --- | --- |
    /// | protocol | `security.protocol` | the same |
    /// | mechanism, by default SCRAM-SHA-256 | `sasl.mechanism` | `sasl.mechanisms` |
    /// | user and password | `sasl.jaas.config` | `sasl.username`, `sasl.password` |
    /// | token file | `sasl.oauthbearer.token.endpoint.url=file:PATH` | |
    /// | authorities | `ssl.truststore.location`, `.certificates` | `ssl.ca.location`, `.pem` |
    /// | client certificate | `ssl.keystore.location`, `.certificate.chain` | `ssl.certificate.location`, `.pem` |
    /// | its key | `ssl.keystore.location`, `.key` | `ssl.key.location`, `.pem` |
    /// | passwords of stores | `ssl.truststore.password`, `ssl.keystore.password`, `ssl.key.password` | the same |
    /// | only TLS 1.3 | `ssl.enabled.protocols=TLSv1.3` | |
    ///
    /// Stores are PEM, PKCS#12 or JKS. Their contents decide, not `ssl.truststore.type` or `ssl.keystore.type`.
    ///
    /// # Errors
    /// [`ClientError::Config`], with the key that is missing or invalid.
    pub fn from_properties(text: &str) -> Result<Self> {
        Self::try_from(&Properties::parse(text)?)
    }

    /// Reads a properties file like [`Security::from_properties`]. Relative paths in it start at the file's folder.
    ///
    /// # Errors
    /// [`ClientError::Config`] if the file cannot be read, or a key is missing or invalid.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self> {
        Self::try_from(&Properties::read(path.as_ref())?)
    }
}

impl TryFrom<&Properties> for Security {
    type Error = ClientError;

    fn try_from(properties: &Properties) -> Result<Self> {
        properties.check_security()?;
        Self::of_known_keys(properties)
    }
}

impl Properties {
    /// Checks that no ignored key asks for more protection than the connections get.
    ///
    /// # Errors
    /// [`ClientError::Config`], with a line for each such key.
    pub fn check_security(&self) -> Result<()> {
        let remarks = foreign::remarks(self).into_iter().filter(|remark| remark.harm == Harm::Security);
        let faults: Vec<_> = remarks.map(|remark| ClientError::config(remark.text)).collect();
        if faults.is_empty() { Ok(()) } else { Err(joined(&faults)) }
    }

    /// Returns a sentence about each key that no client reads, unless [`Properties::check_security`] refuses it.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let remarks = foreign::remarks(self).into_iter().filter(|remark| remark.harm != Harm::Security);
        remarks.map(|remark| remark.text).collect()
    }
}
