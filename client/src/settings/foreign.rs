//! Decides which keys of other clients and programs can be ignored safely.

use crate::properties::Properties;
use crate::security::PROTOCOL;

/// Keys of other clients, the values that describe this client, and the advice for any other value.
type Row = (&'static [&'static str], &'static [&'static str], &'static str);

/// Ignoring one of these would give a program other behaviour than it relies on.
const REFUSED: &[Row] = &[
    (&["enable.auto.offset.store"], &["false"], "an offset is stored when its record is done"),
    (&["auto.commit.enable"], &[], "write enable.auto.commit"),
    (&["enable.partition.eof"], &["false"], "compare `Consumer::positions` with `high_watermarks`"),
    (&["enable.gapless.guarantee"], &["false"], "use a transaction"),
    (&["ssl.endpoint.identification.algorithm"], &["https"], "the client always checks the host name"),
    (&["enable.ssl.certificate.verification"], &["true"], "the client always checks certificates"),
    (&["ssl.crl.location"], &[], "the client reads no revocation lists, so remove the key"),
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
    (&["ssl.keymanager.algorithm", "ssl.trustmanager.algorithm"], &[], "it is for Java's TLS"),
    (&["ssl.client.auth", "sasl.enabled.mechanisms", "security.inter.broker.protocol"], &[], "it is for a broker"),
    (&["sasl.kerberos."], &[], "it is for GSSAPI"),
    (
        &["sasl.login.refresh.", "sasl.login.retry.", "sasl.login.connect.timeout.ms", "sasl.login.read.timeout.ms"],
        &[],
        "the client reads its token at each login",
    ),
];

/// A sentence about a key without effect. It never has the value, which may be a password.
pub(super) struct Remark {
    pub(super) is_harmless: bool,
    pub(super) text: String,
}

pub(super) fn remarks(properties: &Properties) -> Vec<Remark> {
    let known = super::known_keys();
    properties.keys().filter_map(|key| remark_on(properties, key, &known)).collect()
}

fn remark_on(properties: &Properties, key: &str, known: &[&str]) -> Option<Remark> {
    let remark = |is_harmless, problem: &str| Remark { is_harmless, text: properties.describe(key, problem) };
    let (value, has_protocol) = (properties.get(key), properties.get(PROTOCOL).is_some());
    if !has_protocol && ["ssl.protocol", "ssl.enabled.protocols"].contains(&key) {
        return Some(remark(true, "has no effect without security.protocol"));
    }
    if known.contains(&key) {
        return None;
    }
    let fits = |name: &&str| *name == key || (name.ends_with('.') && key.starts_with(*name));
    for (rows, is_harmless) in [(REFUSED, value.is_none()), (HARMLESS, true)] {
        if let Some((_, own, advice)) = rows.iter().find(|(names, ..)| names.iter().any(fits)) {
            let is_own = value.is_some_and(|value| own.iter().any(|own| own.eq_ignore_ascii_case(value)));
            let verdict = if is_harmless { "has no effect" } else { "is not supported" };
            return (!is_own).then(|| remark(is_harmless, &format!("{verdict}: {advice}")));
        }
    }
    let plain = key.to_ascii_lowercase().replace(['_', '-'], ".");
    if let Some(meant) = nearest(&plain, known) {
        return Some(remark(false, &format!("is no setting of this client: did you mean {meant}?")));
    }
    // A key such as `producer.ssl.ca.location` is for another client, unless this one would stay in plaintext.
    let word = plain.split('.').position(|word| ["ssl", "tls", "sasl", "security"].contains(&word));
    Some(if word.is_some_and(|at| at == 0 || !has_protocol || plain.starts_with("enable.")) {
        remark(false, "is no setting of this client, and concerns security: correct or remove it")
    } else if value.is_none_or(|value| value == "=") && !key.contains('.') {
        // The rest of a wrapped password reads as such a key.
        Remark { is_harmless: true, text: properties.describe("a line", "has no value, and no effect") }
    } else {
        remark(true, "has no effect")
    })
}

/// Returns the known key of which `key` is probably a misspelling.
fn nearest<'a>(key: &str, known: &[&'a str]) -> Option<&'a str> {
    // kcat puts this prefix before some of librdkafka's keys.
    let bare = key.strip_prefix("topic.").filter(|bare| known.contains(bare)).unwrap_or(key);
    let candidates = known.iter().filter(|name| name.len().abs_diff(bare.len()) <= 2);
    let (distance, name) = candidates.map(|name| (strsim::osa_distance(bare, name), *name)).min()?;
    (distance <= 1 + usize::from(name.len() > 12)).then_some(name)
}
