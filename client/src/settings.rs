//! Reads the configurations of the clients under the names that Kafka's Java client and librdkafka give them.

mod foreign;
mod only_security;
mod values;
#[cfg(test)]
mod vendor_tests;

use std::time::Duration;

use self::values::{Value, choice};
use crate::config::{ClientConfig, ConsumerConfig, GroupProtocol, ProducerConfig, ShareConfig, TransactionConfig};
use crate::error::{ClientError, Result};
use crate::properties::{Properties, joined};
use crate::security::{PROTOCOL, Secured, Security};

/// The names of a setting, and the function that sets it. That function returns the form that a value must have.
type Setting<C> = (&'static [&'static str], fn(&mut C, &str) -> std::result::Result<(), String>);

macro_rules! settings {
    ($($($name:literal)|+ => $($field:ident).+,)*) => {
        &[$((&[$($name),+], |config, text| Value::parse(text).map(|value| config.$($field).+ = value)),)*]
    };
}

const CLIENT: &[Setting<ClientConfig>] = settings! {
    "client.id" => client_id,
    "request.timeout.ms" | "socket.timeout.ms" => request_timeout,
    "default.api.timeout.ms" => api_timeout,
    "socket.connection.setup.timeout.ms" => connect_timeout,
    "reconnect.backoff.ms" => reconnect_backoff,
    "reconnect.backoff.max.ms" => reconnect_backoff_max,
    "retry.backoff.ms" => retry_backoff,
    "retry.backoff.max.ms" => retry_backoff_max,
    "metadata.max.age.ms" | "topic.metadata.refresh.interval.ms" => metadata_max_age,
    "connections.max.idle.ms" => connections_max_idle,
    "receive.message.max.bytes" => max_response_bytes,
};

const PRODUCER: &[Setting<Secured<ProducerConfig>>] = settings! {
    "acks" | "request.required.acks" => config.acks,
    "compression.type" | "compression.codec" => config.codec,
    "linger.ms" | "queue.buffering.max.ms" => config.linger,
    "batch.size" => config.batch_size,
    "buffer.memory" => config.buffer_memory,
    "max.request.size" | "message.max.bytes" => config.max_request_size,
    "delivery.timeout.ms" | "message.timeout.ms" => config.delivery_timeout,
    "max.block.ms" => config.max_block,
    "enable.idempotence" => config.idempotence,
    "max.in.flight.requests.per.connection" | "max.in.flight" => config.max_in_flight,
    "partitioner.adaptive.partitioning.enable" => config.adaptive_partitioning,
    "partitioner" => partitioner,
    "allow.auto.create.topics" => creates_topics,
};

const TRANSACTIONS: &[Setting<TransactionConfig>] = settings! {
    "transactional.id" => id,
    "transaction.timeout.ms" => timeout,
};

const CONSUMER: &[Setting<Secured<ConsumerConfig>>] = settings! {
    "group.id" => config.group_id,
    "group.instance.id" => config.group_instance_id,
    "group.protocol" => protocol,
    "client.rack" => config.client_rack,
    "partition.assignment.strategy" => config.assignors,
    "auto.offset.reset" => config.offset_reset,
    "isolation.level" => config.isolation,
    "enable.auto.commit" => config.auto_commit,
    "auto.commit.interval.ms" => config.auto_commit_interval,
    "session.timeout.ms" => config.session_timeout,
    "heartbeat.interval.ms" => config.heartbeat_interval,
    "max.poll.interval.ms" => config.max_poll_interval,
    "max.poll.records" => config.max_poll_records,
    "fetch.min.bytes" => config.fetch_min_bytes,
    "fetch.max.wait.ms" | "fetch.wait.max.ms" => config.fetch_max_wait,
    "fetch.max.bytes" => config.fetch_max_bytes,
    "max.partition.fetch.bytes" | "fetch.message.max.bytes" => config.max_partition_fetch_bytes,
    "check.crcs" => config.check_crcs,
    "allow.auto.create.topics" => config.allow_auto_create_topics,
};

const SHARE: &[Setting<ShareConfig>] = settings! {
    "group.id" => group_id,
    "client.rack" => client_rack,
    "share.acknowledgement.mode" => acknowledgement_mode,
    "max.poll.interval.ms" => max_poll_interval,
    "max.poll.records" => max_poll_records,
    "fetch.min.bytes" => fetch_min_bytes,
    "fetch.max.wait.ms" | "fetch.wait.max.ms" => fetch_max_wait,
    "fetch.max.bytes" => fetch_max_bytes,
    "check.crcs" => check_crcs,
};

const BOOTSTRAP: [&str; 2] = ["bootstrap.servers", "metadata.broker.list"];
const BUFFER_KIB: &str = "queue.buffering.max.kbytes";
const PREFETCH_KIB: &str = "queued.max.messages.kbytes";
const REMOTE_ASSIGNOR: &str = "group.remote.assignor";
const ACQUIRE_MODE: &str = "share.acquire.mode";

/// Returns the keys that any kind of client reads, or the command line.
fn known_keys() -> Vec<&'static str> {
    fn names<C>(settings: &[Setting<C>]) -> Vec<&'static str> {
        settings.iter().flat_map(|(names, _)| names.iter().copied()).collect()
    }
    let mut keys = [names(CLIENT), names(PRODUCER), names(TRANSACTIONS), names(CONSUMER), names(SHARE)].concat();
    keys.extend([BUFFER_KIB, PREFETCH_KIB, REMOTE_ASSIGNOR, ACQUIRE_MODE, "admin.url"]);
    keys.extend(BOOTSTRAP.into_iter().chain(crate::security::KEYS));
    keys
}

impl Properties {
    /// The configuration of an [`Admin`](crate::Admin).
    ///
    /// Like the functions beside it, this one knows the keys that the fields of the configurations name, and librdkafka's
    /// names for them. It ignores the keys of the other kinds of clients. A time is in milliseconds and a size in bytes,
    /// unless it has a unit such as `s` or `MiB`.
    ///
    /// Any other key is logged as a warning, unless it is misspelt, concerns security, or asks for behaviour that this
    /// client lacks. [`Properties::remove`] drops such a key.
    ///
    /// # Errors
    /// [`ClientError::Config`], with a line for each key that is missing, refused or invalid.
    pub fn admin(&self) -> Result<Secured<ClientConfig>> {
        self.client(Vec::new())
    }

    /// Returns the addresses of the brokers, without a prefix such as `SASL_SSL://` that repeats `security.protocol`.
    #[must_use]
    pub fn bootstrap_servers(&self) -> Option<String> {
        let protocol = self.get(PROTOCOL).unwrap_or("PLAINTEXT");
        let list = BOOTSTRAP.iter().find_map(|key| self.get(key))?;
        let addresses = list.split(',').map(|address| match address.trim().split_once("://") {
            Some((prefix, rest)) if prefix.eq_ignore_ascii_case(protocol) => rest,
            _ => address,
        });
        Some(addresses.collect::<Vec<_>>().join(","))
    }

    /// Reads the settings that all kinds of clients have. An error includes the `faults` in the caller's own settings.
    fn client(&self, mut faults: Vec<ClientError>) -> Result<Secured<ClientConfig>> {
        for remark in foreign::remarks(self) {
            if remark.harm == foreign::Harm::None {
                tracing::warn!("{}", remark.text);
            } else {
                faults.push(ClientError::config(remark.text));
            }
        }
        faults.extend(self.find(&BOOTSTRAP).err());
        let bootstrap = self.bootstrap_servers();
        let mut client = self.apply(ClientConfig::new(bootstrap.as_deref().unwrap_or_default()), CLIENT, &mut faults);
        zero_is_unlimited(&mut client.connections_max_idle);
        faults.extend(match bootstrap {
            Some(_) => client.validate().err(),
            None => Some(self.invalid(BOOTSTRAP[0], "is missing")),
        });
        let security = or_note(Security::of_known_keys(self), &mut faults);
        if faults.is_empty() { Ok(security.secure(client)) } else { Err(joined(&faults)) }
    }

    /// The configuration of a [`Producer`](crate::Producer).
    ///
    /// # Errors
    /// The errors of [`Properties::admin`], or `transactional.id` is set.
    pub fn producer(&self) -> Result<Secured<ProducerConfig>> {
        let misplaced = |_| self.invalid("transactional.id", "needs `Properties::transactional_producer`");
        self.any_producer(self.get("transactional.id").map(misplaced).into_iter().collect())
    }

    /// The two configurations for [`Secured::connect_transactional`].
    ///
    /// # Errors
    /// The errors of [`Properties::admin`], or `transactional.id` is missing.
    pub fn transactional_producer(&self) -> Result<(Secured<ProducerConfig>, TransactionConfig)> {
        let mut faults = Vec::new();
        let transactions = self.apply(TransactionConfig::new(""), TRANSACTIONS, &mut faults);
        let producer = self.any_producer(faults)?;
        transactions.validate(&producer.config).map(|()| (producer, transactions))
    }

    fn any_producer(&self, mut faults: Vec<ClientError>) -> Result<Secured<ProducerConfig>> {
        let mut producer = self.apply(Secured::plain(ProducerConfig::new("")), PRODUCER, &mut faults);
        let buffer = or_note(self.kibibytes(BUFFER_KIB), &mut faults);
        let common = self.client(faults)?;
        producer.config.client = common.config;
        producer.security = common.security;
        let config = &mut producer.config;
        config.buffer_memory = buffer.unwrap_or(config.buffer_memory);
        zero_is_unlimited(&mut config.delivery_timeout);
        // A default gives way to a setting that contradicts it.
        if self.get("enable.idempotence").is_none() {
            config.idempotence = config.acks == crate::Acks::All && config.max_in_flight <= 5;
        }
        if self.find(&["request.timeout.ms", "socket.timeout.ms"])?.is_none() {
            let left = config.delivery_timeout.saturating_sub(config.linger);
            config.client.request_timeout = config.client.request_timeout.min(left.max(Duration::from_millis(1)));
        } else if self.find(&["delivery.timeout.ms", "message.timeout.ms"])?.is_none() {
            let needed = config.linger.saturating_add(config.client.request_timeout);
            config.delivery_timeout = config.delivery_timeout.max(needed);
        }
        config.validate().map(|()| producer)
    }

    /// The configuration of a [`Consumer`](crate::Consumer).
    ///
    /// # Errors
    /// The errors of [`Properties::admin`].
    pub fn consumer(&self) -> Result<Secured<ConsumerConfig>> {
        let mut faults = Vec::new();
        let mut consumer = self.apply(Secured::plain(ConsumerConfig::new("")), CONSUMER, &mut faults);
        let prefetch = or_note(self.kibibytes(PREFETCH_KIB), &mut faults);
        match (&mut consumer.protocol, self.get(REMOTE_ASSIGNOR)) {
            (GroupProtocol::Consumer { assignor }, name) => *assignor = name.map(str::to_ascii_lowercase),
            (_, Some(_)) => faults.push(self.invalid(REMOTE_ASSIGNOR, "needs group.protocol=consumer")),
            _ => {}
        }
        let config = &mut consumer.config;
        config.prefetch_max_bytes = prefetch.unwrap_or(config.prefetch_max_bytes);
        if self.get("heartbeat.interval.ms").is_none() {
            config.heartbeat_interval = config.heartbeat_interval.min(config.session_timeout / 3);
        }
        for (name, time) in
            [("heartbeat.interval.ms", config.heartbeat_interval), ("max.poll.interval.ms", config.max_poll_interval)]
        {
            if time.is_zero() {
                faults.push(self.must_be(name, "greater than zero"));
            }
        }
        let common = self.client(faults)?;
        config.client = common.config;
        consumer.security = common.security;
        config.validate().map(|()| consumer)
    }

    /// The configuration of a [`ShareConsumer`](crate::ShareConsumer).
    ///
    /// # Errors
    /// The errors of [`Properties::admin`].
    pub fn share_consumer(&self) -> Result<Secured<ShareConfig>> {
        let mut faults = Vec::new();
        let mut config = self.apply(ShareConfig::new("", ""), SHARE, &mut faults);
        if let Some(mode) = self.get(ACQUIRE_MODE) {
            let strict = choice(mode, &[("record_limit", true), ("batch_optimized", false)]);
            config.strict_limit = or_note(strict.map_err(|form| self.must_be(ACQUIRE_MODE, &form)), &mut faults);
        }
        let Secured { config: client, security, .. } = self.client(faults)?;
        config.client = client;
        config.validate().map(|()| security.secure(config))
    }

    fn apply<C>(&self, mut config: C, settings: &[Setting<C>], faults: &mut Vec<ClientError>) -> C {
        for (names, set) in settings {
            if let Some((name, text)) = or_note(self.find(names), faults) {
                faults.extend(set(&mut config, text).err().map(|form| self.must_be(name, &form)));
            }
        }
        config
    }

    /// The name under which a setting is given, and its value.
    fn find(&self, names: &[&'static str]) -> Result<Option<(&'static str, &str)>> {
        let mut given = names.iter().filter_map(|name| Some((*name, self.get(name)?)));
        let Some((name, text)) = given.next() else { return Ok(None) };
        match given.find(|(_, other)| *other != text) {
            Some((other, _)) => Err(self.invalid(name, &format!("and {other} are one setting, and differ"))),
            None => Ok(Some((name, text))),
        }
    }

    fn kibibytes(&self, name: &str) -> Result<Option<usize>> {
        let bytes = |text: &str| text.parse::<usize>().ok()?.checked_mul(1024);
        self.get(name).map(|text| bytes(text).ok_or_else(|| self.must_be(name, "a number of KiB"))).transpose()
    }

    fn must_be(&self, name: &str, form: &str) -> ClientError {
        self.invalid(name, &format!("must be {form}"))
    }
}

/// Adds an error to `faults`, and returns a default so that the remaining keys are checked too.
fn or_note<T: Default>(result: Result<T>, faults: &mut Vec<ClientError>) -> T {
    result.map_err(|fault| faults.push(fault)).unwrap_or_default()
}

/// librdkafka reads these limits so.
const fn zero_is_unlimited(limit: &mut Duration) {
    if limit.is_zero() {
        *limit = Duration::MAX;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Acks, Assignor, Codec, OffsetReset, ProducerRecord};

    fn of(text: &str) -> Properties {
        Properties::parse(&format!("bootstrap.servers=a:1\r\n{}", text.replace(' ', "\n"))).expect("no escapes")
    }

    #[test]
    fn the_settings_of_a_program_for_rdkafka_are_read() {
        let all = of(
            "message.timeout.ms=5000 acks=1 compression.codec=LZ4 linger.ms=0.5 partitioner=consistent_random \
                      queue.buffering.max.kbytes=1024 group.id=g session.timeout.ms=6s auto.offset.reset=smallest \
                      enable.partition.eof=false partition.assignment.strategy=cooperative-sticky fetch.max.bytes=2MiB",
        );
        let producer = all.producer().expect("valid");
        let ProducerConfig { acks, codec, idempotence, linger, buffer_memory, .. } = producer.config;
        assert_eq!((acks, codec, idempotence), (Acks::Leader, Codec::Lz4, false));
        assert_eq!((linger, buffer_memory), (Duration::from_micros(500), 1 << 20));
        assert_eq!(producer.partitioner.partition(&ProducerRecord::to("t").key("123456789"), 10), Some(2));
        assert!(producer.creates_topics);
        assert!(!all.clone().with("allow.auto.create.topics", "false").producer().expect("valid").creates_topics);
        let config = all.consumer().expect("valid").config;
        assert_eq!((config.offset_reset, config.assignors), (OffsetReset::Earliest, vec![Assignor::CooperativeSticky]));
        assert_eq!((config.heartbeat_interval, config.fetch_max_bytes), (Duration::from_secs(2), 2 << 20));
        assert!(all.share_consumer().expect("valid").config.strict_limit);
    }

    #[test]
    fn the_settings_of_a_program_for_java_are_read() {
        let all = of("group.id=g group.protocol=CONSUMER group.remote.assignor=range transactional.id=t \
                      partition.assignment.strategy=org.apache.kafka.clients.consumer.RoundRobinAssignor");
        let consumer = all.consumer().expect("valid");
        assert_eq!(consumer.protocol, GroupProtocol::Consumer { assignor: Some("range".to_owned()) });
        assert_eq!(consumer.config.assignors, [Assignor::RoundRobin]);
        assert_eq!(all.transactional_producer().expect("valid").1.id, "t");
        assert!(all.producer().is_err(), "it would write without transactions");
    }

    #[test]
    fn an_error_names_its_key() {
        for (text, said) in [
            ("lingr.ms=5", "lingr.ms is no setting"),
            ("security.protocol=SSL ssl.ca.locaton=ca.pem", "ssl.ca.locaton is no setting"),
            ("linger.ms=-1", "linger.ms must be a time"),
            ("linger.ms=1e400", "linger.ms must be a time"),
            ("batch.size=99999999999999999999", "batch.size must be a whole number"),
            ("acks=2", "acks must be one of all, -1, 1, 0"),
            ("linger.ms=1 queue.buffering.max.ms=2", "are one setting"),
            ("acks=1 enable.idempotence=true", "idempotence needs acks=all"),
        ] {
            let error = of(text).producer().expect_err(text).to_string();
            assert!(error.contains(said), "{error}");
        }
        assert!(of("max.poll.interval.ms=0").consumer().is_err() && of("message.timeout.ms=0").producer().is_ok());
        assert!(Properties::default().admin().expect_err("no address").to_string().contains("bootstrap.servers"));
    }
}
