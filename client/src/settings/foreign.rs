//! Decides which keys of other clients and programs can be ignored safely.

use millrace_types::SecurityProtocol;

use crate::properties::Properties;
use crate::security::{KEYS, PROTOCOL};

/// Keys of other clients, the values that describe this client, and the advice for any other value.
type Row = (&'static [&'static str], &'static [&'static str], &'static str);

/// Ignoring one of these could admit a broker that the file excludes.
const WEAKENING: &[Row] = &[
    (&["ssl.crl.location"], &[], "the client reads no revocation lists, so remove the key"),
    (&["ssl.engine.factory.class"], &[], "name the authorities in ssl.truststore.location, and remove the key"),
];

/// Ignoring one of these would give a program other behaviour than it relies on.
const REFUSED: &[Row] = &[
    (&["enable.auto.offset.store"], &["false"], "an offset is stored when its record is done"),
    (&["auto.commit.enable"], &[], "write enable.auto.commit"),
    (&["enable.partition.eof"], &["false"], "compare `Consumer::positions` with `high_watermarks`"),
    (&["enable.gapless.guarantee"], &["false"], "use a transaction"),
    (&["ssl.endpoint.identification.algorithm"], &["https"], "the client always checks the host name"),
    (&["enable.ssl.certificate.verification"], &["true"], "the client always checks certificates"),
    (&["ssl.curves.list", "ssl.sigalgs.list"], &[], "the client's algorithms are fixed, so remove the key"),
    (
        &["ssl.provider", "ssl.providers", "security.providers", "ssl.engine.id", "ssl.engine.location"],
        &[],
        "the client's cryptography is built in, so remove the key",
    ),
    (&["sasl.client.callback.handler.class", "sasl.login.class"], &[], "the client loads no classes of Java"),
    (&["sasl.oauthbearer.method"], &["default"], "name a file that holds a token"),
    (&["sasl.oauthbearer."], &[], "name a file that holds a token"),
    (&["ssl.cipher.suites"], &[], "the client offers only AES-GCM and ChaCha20 with ECDHE, so remove the key"),
    (&["enable.sasl.oauthbearer.unsecure.jwt"], &["false"], "name a file that holds a token"),
    (&["partitioner.class"], &[DEFAULT_PARTITIONER], "set partitioner, or use `Partitioner::custom`"),
    (&["partitioner.ignore.keys"], &["false"], "set partitioner=random"),
    (&["config.providers"], &[], "replace the placeholders with `Properties::set`"),
];

const DEFAULT_PARTITIONER: &str = "org.apache.kafka.clients.producer.internals.DefaultPartitioner";

/// A name that ends with a dot stands for all keys that start with it.
const HARMLESS: &[Row] = &[
    (&["api.version.request"], &["true"], "the client always asks for the versions"),
    (&["client.dns.lookup"], &["use_all_dns_ips"], "the client tries all addresses of a name"),
    (&["statistics.interval.ms"], &["0"], "install a recorder of the crate `metrics`"),
    (&["retries", "message.send.max.retries"], &["2147483647"], "delivery.timeout.ms ends the retries"),
    (&["queue.buffering.max.messages", "batch.num.messages"], &[], "buffer.memory and batch.size count bytes"),
    (&["debug", "log_level"], &[], "the client logs through the crate `tracing`"),
    (&["key.serializer", "value.serializer", "key.deserializer", "value.deserializer"], &[], "records are bytes"),
    (&["schema.registry.", "basic.auth.", "bearer.auth."], &[], "it is for a serializer"),
    (&["ssl.protocol"], &["TLS", "TLSv1.2", "TLSv1.3"], "the client speaks TLS 1.2 and 1.3"),
    (
        &["ssl.keymanager.algorithm", "ssl.trustmanager.algorithm", "ssl.secure.random.implementation"],
        &[],
        "it is for Java's TLS",
    ),
    (&["ssl.client.auth", "sasl.enabled.mechanisms", "security.inter.broker.protocol"], &[], "it is for a broker"),
    (&["sasl.mechanism.inter.broker.protocol", "sasl.mechanism.controller.protocol"], &[], "it is for a broker"),
    (&["listener.security.protocol.map", "ssl.principal.mapping.rules", "sasl.server."], &[], "it is for a broker"),
    (&["ssl.ca.certificate.stores"], &["Root"], "it is for librdkafka on Windows"),
    (&["sasl.kerberos."], &[], "it is for GSSAPI"),
    (
        &["sasl.login.refresh.", "sasl.login.retry.", "sasl.login.connect.timeout.ms", "sasl.login.read.timeout.ms"],
        &[],
        "the client reads its token at each login",
    ),
];

/// The consequence of ignoring a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Harm {
    None,
    /// A client may behave otherwise than the file says. A program that reads only TLS and the login can go on.
    Behaviour,
    /// A connection may have less protection than the file asks for.
    Security,
}

/// A sentence about a key without effect. It never has the value, which may be a password.
pub(super) struct Remark {
    pub(super) harm: Harm,
    pub(super) text: String,
}

pub(super) fn remarks(properties: &Properties) -> Vec<Remark> {
    let known = super::known_keys();
    properties.keys().filter_map(|key| remark_on(properties, key, &known)).collect()
}

fn remark_on(properties: &Properties, key: &str, known: &[&str]) -> Option<Remark> {
    let plain = key.to_ascii_lowercase().replace(['_', '-'], ".");
    let remark = |harm: Harm, problem: &str| Remark {
        harm: if harm == Harm::Security && is_idle(properties, key) { Harm::Behaviour } else { harm },
        text: properties.describe(key, problem),
    };
    let value = properties.get(key);
    let has_protocol = properties.get(PROTOCOL).is_some();
    if !has_protocol && ["ssl.protocol", "ssl.enabled.protocols"].contains(&key) {
        return Some(remark(Harm::None, "has no effect without security.protocol"));
    }
    if known.contains(&key) {
        return None;
    }
    let fits = |name: &&str| *name == key || (name.ends_with('.') && key.starts_with(*name));
    for (rows, harm) in [(WEAKENING, Harm::Security), (REFUSED, Harm::Behaviour), (HARMLESS, Harm::None)] {
        if let Some((_, own, advice)) = rows.iter().find(|(names, ..)| names.iter().any(fits)) {
            let is_own = value.is_some_and(|value| own.iter().any(|own| own.eq_ignore_ascii_case(value)));
            let harm = if value.is_some() { harm } else { Harm::None };
            let verdict = if harm == Harm::None { "has no effect" } else { "is not supported" };
            return (!is_own).then(|| remark(harm, &format!("{verdict}: {advice}")));
        }
    }
    if let Some(meant) = nearest(&plain, known) {
        // The content of a store decides about its type.
        let harm = if KEYS.contains(&meant) && !meant.ends_with("type") { Harm::Security } else { Harm::Behaviour };
        return Some(remark(harm, &format!("is no setting of this client: did you mean {meant}?")));
    }
    // A key such as `producer.ssl.ca.location` is for another client, unless this one would stay in plaintext.
    if !has_protocol && let Some(meant) = embedded(key, value.unwrap_or_default()) {
        return Some(remark(Harm::Security, &format!("is no setting of this client: write a line {meant}=VALUE")));
    }
    let is_word = |word: &str| ["ssl", "tls", "sasl", "security"].contains(&word);
    let word = plain.split('.').position(is_word);
    Some(if word.is_some_and(|at| at == 0 || !has_protocol || plain.starts_with("enable.")) {
        // `use.tls` is meant for this client, whereas `server.ssl.port` belongs to the application.
        let is_own = word == Some(0) || plain.rsplit('.').next().is_some_and(is_word);
        let harm = if is_own { Harm::Security } else { Harm::Behaviour };
        remark(harm, "is no setting of this client, and concerns security: correct or remove it")
    } else if value.is_none_or(|value| value == "=") && !key.contains('.') {
        // The rest of a wrapped password reads as such a key.
        Remark { harm: Harm::None, text: properties.describe("a line", "has no value, and no effect") }
    } else {
        remark(Harm::None, "has no effect")
    })
}

/// Whether a key of security asks for nothing, or belongs to a layer that `security.protocol` turns off.
fn is_idle(properties: &Properties, key: &str) -> bool {
    // In YAML, a bare `tls:` opens a section.
    let Some(value) = properties.get(key) else { return key.contains(['.', '_']) };
    let protocol = properties.get(PROTOCOL).and_then(|name| name.parse::<SecurityProtocol>().ok());
    let is_off = ["plaintext", "false"].iter().any(|off| off.eq_ignore_ascii_case(value));
    match protocol {
        Some(protocol) if key.starts_with("ssl.") => !protocol.has_tls(),
        Some(protocol) if key.starts_with("sasl.") => !protocol.has_sasl(),
        _ => is_off && !protocol.is_some_and(SecurityProtocol::has_tls),
    }
}

/// Returns the key of security that a line has behind a prefix, or in the syntax of JSON or of a shell.
fn embedded(key: &str, value: &str) -> Option<&'static str> {
    let letters = |text: &str| text.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphabetic(), "");
    let key = letters(key);
    let value = letters(value);
    let is_in_value = value.contains("securityprotocolssl") || value.contains("securityprotocolsasl");
    KEYS.into_iter().find(|name| key.ends_with(&letters(name))).or_else(|| is_in_value.then_some(PROTOCOL))
}

/// Returns the known key of which `key` is probably a misspelling.
fn nearest<'a>(key: &str, known: &[&'a str]) -> Option<&'a str> {
    // kcat puts this prefix before some of librdkafka's keys.
    let bare = key.strip_prefix("topic.").filter(|bare| known.contains(bare)).unwrap_or(key);
    let candidates = known.iter().filter(|name| name.len().abs_diff(bare.len()) <= 2);
    let (distance, name) = candidates.map(|name| (strsim::osa_distance(bare, name), *name)).min()?;
    (distance <= 1 + usize::from(name.len() > 12)).then_some(name)
}
