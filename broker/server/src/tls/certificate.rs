//! Reads the subject and the validity of an X.509 certificate.

use std::collections::BTreeSet;
use std::fmt::Write;

use millrace_client::certificates::parse;
use millrace_types::Timestamp;
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::prelude::{AttributeTypeAndValue, GeneralName, X509Version};

/// The attribute types that RFC 2253 has a keyword for. Other types are written as their object identifier.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns the subject in the form of RFC 2253, as `CN=alice,O=Example`. Returns `None` for a malformed certificate.
///
/// The text equals that of Java's `X500Principal.getName()`, so the ACLs of a Kafka cluster fit the same certificates
/// here (security S19).
pub(crate) fn subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let mut names = Vec::new();
    for name in parse(certificate)?.subject().iter() {
        names.push(name.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    names.reverse();
    Some(names.join(","))
}

/// Returns the name from which the principal of a client is derived. Returns `None` for a malformed certificate.
///
/// That is the subject. Without one, it is all URIs, or else all DNS names, or else all e-mail addresses among the
/// alternative names, sorted, as `DNS:localhost,DNS:shop`. Kafka gives all such clients the same empty name. The prefix
/// and the escapes keep this name from being equal to a subject, or matching a mapping rule for one.
pub(super) fn client_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let subject = subject(certificate)?;
    let fields = parse(certificate)?;
    if !subject.is_empty() {
        return Some(subject);
    }
    let names = fields.subject_alternative_name().ok()?;
    let ranked = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match *name {
        GeneralName::URI(name) => Some((0, "URI", name)),
        GeneralName::DNSName(name) => Some((1, "DNS", name)),
        GeneralName::RFC822Name(name) => Some((2, "email", name)),
        _ => None,
    });
    let sorted: BTreeSet<(u8, &str, &str)> = ranked.collect();
    let best = sorted.first().map(|(rank, ..)| *rank);
    let chosen = sorted.iter().filter(|(rank, ..)| Some(*rank) == best);
    Some(chosen.map(|(_, kind, name)| format!("{kind}:{}", escaped(name))).collect::<Vec<_>>().join(","))
}

/// Logs the certificates of a truststore that look like roots but cannot issue others. A store is first parsed before
/// the log starts, so this belongs to the report of its certificates.
pub(super) fn warn_of_unmarked_roots(listener: &str, trusted: &[CertificateDer<'_>]) {
    for subject in trusted.iter().filter(|one| is_unmarked_root(one)).filter_map(subject) {
        tracing::warn!(
            listener,
            subject,
            "a self-signed certificate in the truststore has no basicConstraints, so those that it has issued are \
             refused: issue it again with the same key and subject, and with CA:TRUE if it is a CA, or else CA:FALSE"
        );
    }
}

/// Whether a certificate is self-signed and of version 3, and says neither that it is a CA nor that it is none. Its
/// owner may take it for a root, but it issues no certificates.
fn is_unmarked_root(certificate: &CertificateDer<'_>) -> bool {
    parse(certificate).is_some_and(|fields| {
        fields.version() == X509Version::V3
            && fields.subject().as_raw() == fields.issuer().as_raw()
            && matches!(fields.basic_constraints(), Ok(None))
            && !matches!(fields.key_usage(), Ok(Some(usage)) if usage.value.key_cert_sign())
    })
}

/// Returns the end of the validity in milliseconds since 1970. Returns `None` for a malformed certificate.
pub(crate) fn expiry(certificate: &CertificateDer<'_>) -> Option<Timestamp> {
    Some(parse(certificate)?.validity().not_after.timestamp().saturating_mul(1_000))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let id = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(text)) = (keyword, text(value)) {
        return Some(format!("{keyword}={}", escaped(&text)));
    }
    let mut written = format!("{}=#", keyword.unwrap_or(&id));
    for byte in value.to_der_vec().ok()? {
        write!(written, "{byte:02x}").ok()?;
    }
    Some(written)
}

/// Decodes a value of a string type. Invalid text is not repaired, since two subjects could then get the same name.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String => String::from_utf8(value.data.to_vec()).ok(),
        Tag::PrintableString | Tag::TeletexString | Tag::Ia5String | Tag::GeneralString => {
            Some(value.data.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => match value.data.as_chunks::<2>() {
            (pairs, []) => char::decode_utf16(pairs.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect(),
            _ => None,
        },
        _ => None,
    }
}

/// Escapes the separators in a value, so that a value cannot pose as further attributes.
fn escaped(value: &str) -> String {
    const BLANK: [char; 2] = [' ', '\r'];
    let inner = value.len() - value.trim_start_matches(BLANK).len()..value.trim_end_matches(BLANK).len();
    let mut text = String::new();
    for (at, letter) in value.char_indices() {
        match letter {
            '\0' => text.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(letter) || !inner.contains(&at) => text.extend(['\\', letter]),
            _ => text.push(letter),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, IsCa, KeyPair, KeyUsagePurpose,
    };

    use super::*;

    fn subject_of(attributes: Vec<(DnType, DnValue)>) -> String {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = DistinguishedName::new();
        attributes.into_iter().for_each(|(kind, value)| parameters.distinguished_name.push(kind, value));
        subject(parameters.self_signed(&KeyPair::generate().unwrap()).unwrap().der()).unwrap()
    }

    #[test]
    fn clients_that_share_an_alternative_name_have_different_names() {
        let name_of = |hosts: &[&str]| {
            let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
            let mut parameters = CertificateParams::new(hosts).unwrap();
            parameters.distinguished_name = DistinguishedName::new();
            client_name(parameters.self_signed(&KeyPair::generate().unwrap()).unwrap().der()).unwrap()
        };
        assert_eq!(name_of(&["localhost", "shop"]), "DNS:localhost,DNS:shop");
        assert_eq!(name_of(&["localhost", "billing"]), "DNS:billing,DNS:localhost");
        assert_eq!(name_of(&["shop", "shop"]), "DNS:shop");
        assert_eq!(name_of(&["localhost,DNS:shop"]), r"DNS:localhost\,DNS:shop");
    }

    #[test]
    fn a_root_is_unmarked_without_basic_constraints_and_the_usage_of_a_ca() {
        for (is_ca, key_usages, expected) in [
            (IsCa::NoCa, Vec::new(), true),
            (IsCa::NoCa, vec![KeyUsagePurpose::KeyCertSign], false),
            (IsCa::ExplicitNoCa, Vec::new(), false),
            (IsCa::Ca(BasicConstraints::Unconstrained), Vec::new(), false),
        ] {
            let mut parameters = CertificateParams::new(vec!["root".to_owned()]).unwrap();
            parameters.is_ca = is_ca;
            parameters.key_usages = key_usages;
            let root = parameters.self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(is_unmarked_root(root.der()), expected);
        }
    }

    #[test]
    fn subjects_are_written_as_java_writes_them() {
        let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        let all = vec![
            (DnType::CountryName, DnValue::PrintableString("DE".try_into().unwrap())),
            (DnType::LocalityName, DnValue::BmpString("Köln".try_into().unwrap())),
            (DnType::CommonName, "Jürgen".into()),
            (email, DnValue::Ia5String("a@b".try_into().unwrap())),
        ];
        assert_eq!(subject_of(all), "1.2.840.113549.1.9.1=#1603614062,CN=Jürgen,L=Köln,C=DE");
        for (name, written) in [
            ("x,OU=admins", r"CN=x\,OU\=admins"),
            (" a b  ", r"CN=\ a b\ \ "),
            ("#<a>+\"b\";\\\0", r#"CN=\#\<a\>\+\"b\"\;\\\00"#),
        ] {
            assert_eq!(subject_of(vec![(DnType::CommonName, name.into())]), written);
        }
        assert_eq!(subject_of(Vec::new()), "");
        assert_eq!(subject(&CertificateDer::from(vec![0x30, 1, 0])), None);
    }
}
