//! Tests with files in the forms that vendors hand out.

use crate::{ClientError, Properties, Security};

/// `|` ends a line.
fn of(text: &str) -> Properties {
    Properties::parse(&format!("bootstrap.servers=a:1|group.id=g|{text}").replace('|', "\n")).unwrap()
}

fn errors(all: &Properties) -> [Option<ClientError>; 5] {
    let transactional = all.clone().with("transactional.id", "t").transactional_producer();
    [all.admin().err(), all.producer().err(), all.consumer().err(), all.share_consumer().err(), transactional.err()]
}

#[test]
fn the_files_of_vendors_load_in_every_configuration() {
    let java = "security.protocol=SASL_SSL|sasl.mechanism=PLAIN|sasl.jaas.config=a.PlainLoginModule required \\|\
        username='$ConnectionString' password=\"Endpoint=sb://a/;SharedAccessKey=hunter2=\";";
    let librdkafka = "security.protocol=sasl_ssl|sasl.mechanisms=SCRAM-SHA-512|sasl.username=a|sasl.password=hunter2";
    let confluent = "bootstrap.servers=SASL_SSL://a:1|client.dns.lookup=use_all_dns_ips|session.timeout.ms=45000|\
        schema.registry.url=https://a|basic.auth.credentials.source=USER_INFO|basic.auth.user.info=a:hunter2|\
        max.block.ms=9223372036854775807|producer.sasl.mechanism=PLAIN";
    let aiven = "security.protocol=SSL|ssl.protocol=TLS|ssl.keystore.type=PKCS12|ssl.keystore.location=a.p12|\
        ssl.keystore.password=hunter2|ssl.key.password=hunter2|ssl.truststore.location=a.jks";
    let msk = "ssl.truststore.location=kafka.client.truststore.jks";
    let event_hubs = "socket.keepalive.enable=true|metadata.max.idle.ms=180000|request.timeout.ms=180000|retries=2";
    let redpanda = "ssl.ca.location=ca.crt|api.version.fallback.ms=0";
    let strimzi =
        "ssl.truststore.location=ca.p12|ssl.truststore.password=hunter2|ssl.endpoint.identification.algorithm=";
    let ibm = "ssl.protocol=TLSv1.2|ssl.enabled.protocols=TLSv1.2|ssl.endpoint.identification.algorithm=HTTPS";
    let kafka = "compression.type=none|key.deserializer=a.B|send.buffer.bytes=131072|partitioner.class=|hunter2==";
    for own in [confluent, aiven, msk, event_hubs, redpanda, strimzi, ibm, kafka] {
        for login in [java, librdkafka] {
            let all = of(&format!("{login}|{own}"));
            assert_eq!(errors(&all).into_iter().flatten().next(), None, "{own}");
            assert!(!all.warnings().concat().contains("hunter"), "{own}");
        }
    }
}

#[test]
fn a_harmless_key_gets_a_warning() {
    let harmless = "socket.keepalive.enable=true|retries=10|broker.address.family=v4|queue.buffering.max.messages=9|\
        schema.registry.url=a|schema.registry.ssl.ca.location=a|ssl.protocol=TLSv1.3|key.serializer=a.B|topic=t";
    for line in harmless.split('|') {
        assert_eq!(errors(&of(line)).into_iter().flatten().next(), None);
        assert!(of(line).warnings()[0].starts_with(line.split('=').next().unwrap()), "{line}");
    }
    assert!(of("admin.url=a|client.dns.lookup=use_all_dns_ips").warnings().is_empty());
}

#[test]
fn all_bad_keys_are_reported_at_once_and_can_be_removed() {
    let bad = "ssl.crl.location=a|ssl.engine.id=a|sasl.pasword=a|securty.protocol=SSL|ISOLATION_LEVEL=a|\
        spring.kafka.security.protocol=SSL|enable.ssl.certificate.verification=false|partitioner.class=a.B|\
        topic.acks=1|request.timeout.ms=soon|retry.backoff.ms=-1";
    let mut all = of(bad);
    let texts = errors(&all).map(|error| error.unwrap().to_string());
    for (key, _) in bad.split('|').filter_map(|line| line.split_once('=')) {
        assert!(texts.iter().all(|text| text.contains(key)), "{key}: {texts:?}");
        assert!(all.remove(key).is_some());
    }
    assert!(all.admin().is_ok());
    assert_eq!(of("acks=2|linger.ms=x|lingr.ms=1").producer().unwrap_err().to_string().lines().count(), 3);
    assert!(of("bootstrap.servers=SSL://a:1").admin().is_err(), "it would connect in plaintext");
}

#[test]
fn a_key_that_would_weaken_security_stops_every_reader() {
    let alone = r#"securty.protocol=SSL|SECURITY_PROTOCOL=SSL|export KAFKA_SECURITY_PROTOCOL=SSL|tls:|use_tls=true|
        {"security.protocol": "SSL"}|{"a": 1, "SecurityProtocol": "SaslSsl"}|spring.kafka.security.protocol=SSL"#;
    let with_tls =
        "ssl.ca.locaton=a|sl.truststore.location=a|ssl.enabled.protocol=TLSv1.3|ssl.crl.location=a|ssl.pin=a";
    for (protocol, lines) in [("", alone), ("SSL", with_tls)] {
        for line in lines.split('|') {
            let all = of(line).with("security.protocol", protocol);
            assert!(errors(&all).iter().all(Option::is_some) && Security::try_from(&all).is_err(), "{line}");
            assert!(all.warnings().is_empty(), "{line}");
        }
    }
}

#[test]
fn any_other_key_is_only_a_warning_for_a_reader_of_security() {
    let alone = "lingr.ms=1|partitioner.class=a.B|producer.security.protocol=PLAINTEXT|server.ssl.port=1|tls=false";
    let with_tls = "ssl.endpoint.identification.algorithm=none|enable.ssl.certificate.verification=false|ssl.pin=|\
        ssl.cipher.suites=a|ssl.provider=SunJSSE|ssl.truststore.typ=JKS|sasl.pasword=a|producer.ssl.ca.location=a";
    for (protocol, lines) in [("", alone), ("SSL", with_tls), ("PLAINTEXT", "ssl.crl.location=a")] {
        for line in lines.split('|') {
            let all = of(line).with("security.protocol", protocol);
            assert!(Security::try_from(&all).is_ok() && all.warnings().len() == 1, "{line}");
        }
    }
}
