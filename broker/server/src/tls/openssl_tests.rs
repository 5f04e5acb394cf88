//! Handshakes between the Rust client and a listener, with certificates as the command `openssl` writes them.

use std::process::Command;
use std::sync::Arc;

use millrace_client::{Security, Tls, explain_tls_error, pem};
use millrace_types::SecurityProtocol::Ssl;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, ServerConnection};
use tempfile::TempDir;

use super::tests::{connect, load};
use super::{ServerTls, provider};

/// `own NAME KEY OPTIONS` writes a self-signed certificate, and `issue NAME KEY CA EXTENSIONS OPTIONS` one from a CA.
/// NAME.crt has the certificate, and NAME.pem also its key and issuer.
const FUNCTIONS: &str = r#"set -e
    host=subjectAltName=DNS:localhost
    key() { case $2 in
        P-*) openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:$2;;
        [0-9]*) openssl genrsa $2;;
        *) openssl genpkey -algorithm $2;;
    esac > $1.key; }
    own() { n=$1; key $1 $2; shift 2
        openssl req -x509 -key $n.key -subj /CN=$n -out $n.crt "$@"; cat $n.key $n.crt > $n.pem; }
    issue() { n=$1 ca=$3 extensions=$4; key $1 $2; shift 4; printf "$extensions" > extensions
        openssl req -new -key $n.key -subj /CN=$n | openssl x509 -req -CA $ca.crt -CAkey $ca.key -set_serial 2 \
            ${extensions:+-extfile extensions} -out $n.crt "$@"; cat $n.key $n.crt $ca.crt > $n.pem; }
"#;

struct Folder(TempDir);

impl Folder {
    /// Creates a folder with the CA `ca` and its certificate `usual`, and runs `script` there.
    fn with(script: &str) -> Option<Self> {
        if Command::new("openssl").arg("version").output().is_err() {
            millrace_support::skip("the command `openssl` is not installed");
            return None;
        }
        let folder = Self(tempfile::tempdir().unwrap());
        folder.run(&format!("own ca P-256; issue usual P-256 ca $host\n{script}"));
        Some(folder)
    }

    fn run(&self, script: &str) {
        let output = Command::new("sh").arg("-c").arg([FUNCTIONS, script].concat()).current_dir(&self.0).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn listener(&self, keystore: &str, truststore: &str, version: &str) -> Result<Arc<ServerTls>, String> {
        let keystore = self.path(keystore);
        let truststore = self.path(truststore);
        let stores = [("ssl.keystore.location", keystore.as_str()), ("ssl.truststore.location", &truststore)];
        load(Ssl, &[stores, [("ssl.client.auth", "required"), ("ssl.enabled.protocols", version)]].concat())
    }

    fn client(&self, own: &str, trusted: &str) -> Arc<ClientConfig> {
        let own = self.path(own);
        Tls::new().ca_file(self.path(trusted)).identity_files(&own, &own).rustls_config().unwrap()
    }

    /// Returns the user name of a client that shows `name` to a listener that trusts `trusted`, or the refusal.
    fn as_client(&self, name: &str, trusted: &str) -> String {
        let [old, new] = ["TLSv1.2", "TLSv1.3"].map(|version| {
            let listener = self.listener("usual.pem", &format!("{trusted}.crt"), version).unwrap();
            let shaken = connect(&listener, self.client(&format!("{name}.pem"), "ca.crt"));
            shaken.map_or_else(|failure| failure.detail, |(server, _)| server.principal.name().to_owned())
        });
        assert_eq!(old, new, "{name}");
        new
    }

    /// Returns "trusted" if a client that trusts `trusted` accepts a listener that shows `name`, or else its error.
    fn as_server(&self, name: &str, trusted: &str) -> String {
        let [old, new] = ["TLSv1.2", "TLSv1.3"].map(|version| {
            let config = self.client("usual.pem", &format!("{trusted}.crt"));
            let listener = self.listener(&format!("{name}.pem"), "ca.crt", version).unwrap();
            let mut server = ServerConnection::new(listener.current()).unwrap();
            let mut client = ClientConnection::new(Arc::clone(&config), "localhost".try_into().unwrap()).unwrap();
            while client.is_handshaking() {
                let mut up = Vec::new();
                let mut down = Vec::new();
                while client.write_tls(&mut up).unwrap() > 0 {}
                server.read_tls(&mut up.as_slice()).unwrap();
                server.process_new_packets().unwrap();
                while server.write_tls(&mut down).unwrap() > 0 {}
                client.read_tls(&mut down.as_slice()).unwrap();
                if let Err(error) = client.process_new_packets() {
                    return explain_tls_error(&config, "b", &std::io::Error::other(error)).unwrap().to_string();
                }
            }
            "trusted".to_owned()
        });
        assert_eq!(old, new, "{name}");
        new
    }

    /// Returns the refusal of a client that shows `chain` with the key of `usual`, by a listener that trusts `trusted`.
    fn impostor(&self, chain: Vec<pem::CertificateDer<'static>>, trusted: &str) -> String {
        let key = pem::private_key(&std::fs::read(self.path("usual.key")).unwrap()).unwrap();
        let shown = CertifiedKey::new(chain, provider().key_provider.load_private_key(key).unwrap());
        let mut config = (*self.client("usual.pem", "ca.crt")).clone();
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(shown));
        let listener = self.listener("usual.pem", &format!("{trusted}.crt"), "TLSv1.3").unwrap();
        connect(&listener, config.into()).unwrap_err().detail
    }

    fn assert_admitted(&self, name: &str, trusted: &str) {
        assert_eq!([self.as_client(name, trusted), self.as_server(name, trusted)], [&format!("CN={name}"), "trusted"]);
    }

    fn assert_refused(&self, name: &str, trusted: &str, cause: &str) {
        for said in [self.as_client(name, trusted), self.as_server(name, trusted)] {
            assert!(said.contains(cause) && !said.contains(['{', '[']), "{name}: {said}");
        }
    }
}

#[test]
fn other_curves_and_hashes_are_admitted_on_both_ends() {
    let Some(folder) = Folder::with("own p384 P-384; own p521 P-521; own rsa 2048; own ed ED25519") else { return };
    for (key, ca, options) in [
        ("P-256", "ca", "-sha384"),
        ("P-384", "ca", "-sha512"),
        ("P-256", "p384", "-sha256"),
        ("P-256", "p384", "-sha512"),
        ("P-256", "p521", "-sha256"),
        ("P-256", "p521", "-sha384"),
        ("P-521", "p521", "-sha512"),
        ("ED25519", "ed", ""),
        ("2048", "rsa", "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"),
    ] {
        folder.run(&format!("issue jo {key} {ca} $host {options}"));
        folder.assert_admitted("jo", ca);
    }
    folder.run("issue jo P-256 p521 $host -sha512; own p521 P-521");
    folder.assert_refused("jo", "p521", "unknown certificate authority");
}

#[test]
fn weak_or_unsupported_cryptography_is_refused_with_the_remedy() {
    let Some(folder) = Folder::with("own small 1024; own rsa 2048; own ed448 ED448") else { return };
    for (ca, options, cause) in [
        ("ca", "-sha1", "SHA-1"),
        ("ca", "-sha224", "unsupported signature"),
        ("ed448", "", "unsupported signature"),
        ("small", "", "a CA with a weak or unsupported key"),
        ("rsa", "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max", "rsa_pss_saltlen:digest"),
    ] {
        folder.run(&format!("issue jo P-256 {ca} $host {options}"));
        folder.assert_refused("jo", ca, cause);
    }
    assert!(folder.listener("small.pem", "ca.crt", "TLSv1.3").unwrap_err().contains("with 2048, 3072 or 4096 bits"));
    let small = pem::certificates(&std::fs::read(folder.path("small.crt")).unwrap()).unwrap();
    let refusal = folder.impostor(small, "small");
    assert!(refusal.contains("has a weak or unsupported key"), "{refusal}");
}

#[test]
fn a_pinned_certificate_is_admitted_but_still_checked() {
    let Some(folder) = Folder::with(
        r#"own self P-256 -addext $host; own localhost P-256; own other P-256 -addext subjectAltName=DNS:other
        issue leaf P-256 ca $host -sha1; issue child P-256 leaf $host; issue old P-256 ca $host -days -1
        issue mail P-256 ca "$host\nextendedKeyUsage=emailProtection""#,
    ) else {
        return;
    };
    for name in ["self", "localhost", "leaf"] {
        folder.assert_admitted(name, name);
    }
    folder.assert_refused("child", "leaf", "is no CA");
    folder.assert_refused("old", "old", "expired");
    folder.assert_refused("mail", "mail", "extendedKeyUsage");
    assert!(folder.as_server("other", "other").contains("is for other, not for localhost"));
    assert!(folder.as_client("usual", "leaf").contains("no CA of the truststore"));
    let pinned = pem::certificates(&std::fs::read(folder.path("self.crt")).unwrap()).unwrap();
    assert!(folder.impostor(pinned, "self").contains("without its private key"));
}

#[test]
fn a_leaf_of_version_1_or_with_the_flag_of_a_ca_needs_a_whole_chain() {
    let Some(folder) = Folder::with(
        r#"issue middle P-256 ca "$host\nbasicConstraints=CA:TRUE"; issue localhost P-256 middle ""
        issue child P-256 localhost $host; cat middle.crt >> child.pem
        mv ca.crt real.crt; own ca P-256; issue forged P-256 ca ""; issue flag P-256 ca basicConstraints=CA:TRUE
        mv real.crt ca.crt"#,
    ) else {
        return;
    };
    folder.assert_admitted("middle", "ca");
    assert_eq!(folder.as_client("localhost", "ca"), "CN=localhost");
    assert!(folder.as_server("localhost", "ca").contains("issue it with `subjectAltName=DNS:localhost`"));
    folder.assert_refused("child", "ca", "is no CA");
    for name in ["forged", "flag"] {
        folder.assert_refused(name, "ca", "unknown certificate authority");
    }
}

#[test]
fn a_client_without_a_subject_is_named_by_an_alternative_name() {
    let Some(folder) = Folder::with("") else { return };
    for (names, expected) in [
        ("DNS:shop.example,DNS:other", "DNS:other,DNS:shop.example"),
        ("DNS:shop.example,URI:spiffe://example/shop", "URI:spiffe://example/shop"),
        ("URI:a:CN=admin", r"URI:a:CN\=admin"),
        ("email:jo@example.org", "email:jo@example.org"),
        ("IP:10.0.0.1", "the client's certificate is refused: the subject \"\" maps to an empty name"),
    ] {
        folder.run(&format!("issue jo P-256 ca subjectAltName=critical,{names} -subj /"));
        let said = folder.as_client("jo", "ca");
        assert!(said == expected || (names.starts_with("IP") && said.starts_with(expected)), "{said}");
    }
}

#[test]
fn a_key_without_its_public_half_is_used_as_java_exports_it() {
    let Some(folder) = Folder::with("") else { return };
    for curve in ["P-256", "P-384", "P-521"] {
        folder.run(&format!("issue jo {curve} ca $host; openssl ec -in jo.key -no_public | cat - jo.crt > jo.pem"));
        folder.assert_admitted("jo", "ca");
    }
}

#[test]
fn the_command_in_an_error_writes_a_new_file_that_works() {
    let Some(folder) = Folder::with("") else { return };
    let secret = "-passout pass:secret";
    let with_password = "-passin pass:secret";
    let both = format!("openssl pkey -in usual.key -aes128 {secret} | cat - usual.crt");
    for (role, name, maker) in [
        ("ssl.keystore.location", "key.pem", both.clone()),
        ("ssl.keystore.location", "it's old", both.replace("pkey", "ec")),
        ("ssl.key.location", "a.der", "openssl pkey -in usual.key -outform DER".to_owned()),
        ("ssl.key.location", "b.der", format!("openssl pkcs8 -topk8 -in usual.key -outform DER {secret}")),
        ("ssl.truststore.location", "c.der", "openssl x509 -in ca.crt -outform DER".to_owned()),
        ("ssl.truststore.location", "a.p7b", "openssl crl2pkcs7 -nocrl -certfile ca.crt".to_owned()),
        ("ssl.truststore.location", "b.p7b", "openssl crl2pkcs7 -nocrl -certfile ca.crt -outform DER".to_owned()),
    ] {
        let usual = folder.path("usual.pem");
        let ca = folder.path("ca.crt");
        let listener = |file: &str| {
            let stores = [("ssl.keystore.location", usual.as_str()), ("ssl.truststore.location", &ca)];
            let others = stores.into_iter().filter(|(key, _)| *key != role);
            load(Ssl, &others.chain([("ssl.client.auth", "required"), (role, file)]).collect::<Vec<_>>())
        };
        folder.run(&format!("{maker} > {}", millrace_types::shell::word(name)));
        let error = listener(&folder.path(name)).unwrap_err();
        let command = error.split('`').find(|part| part.starts_with("openssl ")).unwrap();
        let result = command.split(' ').skip_while(|word| *word != "-out").nth(1).unwrap();
        assert!(!std::fs::exists(result).unwrap(), "{error}");
        let typed = if maker.contains(secret) { format!(" {with_password} -in ") } else { " -in ".to_owned() };
        folder.run(&command.replacen(" -in ", &typed, 1));
        assert!(connect(&listener(result).unwrap(), folder.client("usual.pem", "ca.crt")).is_ok(), "{error}");
    }
    let files = [("ssl.keystore.location", folder.path("it's old")), ("ssl.key.location", folder.path("usual.key"))];
    assert!(load(Ssl, &files.each_ref().map(|(key, path)| (*key, path.as_str()))).is_ok(), "the other key is not read");
}

/// Checks a handshake with the files `keys` and `trust`, and the errors of wrong settings.
fn check_java_stores(folder: &Folder) {
    let keys = folder.path("keys");
    let trust = folder.path("trust");
    let listener = |change: (&str, &str)| {
        let stores = [("ssl.keystore.location", keys.as_str()), ("ssl.truststore.location", trust.as_str())];
        let passwords = [("ssl.keystore.password", "hunter1"), ("ssl.truststore.password", "hunter2")];
        let others = [("ssl.key.password", "hunter3"), ("ssl.client.auth", "required")];
        load(Ssl, &[&stores[..], &passwords[..], &others[..], &[change][..]].concat())
    };
    let tls = listener(("ssl.keystore.type", "jks")).unwrap();
    assert!(connect(&tls, folder.client("usual.pem", "ca.crt")).is_ok());
    let file = format!(
        "security.protocol=SSL\nssl.keystore.location={keys}\nssl.truststore.location={trust}\n\
         ssl.key.password=hunter3\n\
         ssl.keystore.password=hunter1\nssl.truststore.password=hunter2\nssl.enabled.protocols=TLSv1.3"
    );
    let client = || Security::from_properties(&file).unwrap().tls().unwrap().rustls_config().unwrap();
    assert!(connect(&tls, client()).is_ok(), "the client reads the same stores");
    assert!(connect(&listener(("ssl.enabled.protocols", "TLSv1.2")).unwrap(), client()).is_err());
    for key in ["ssl.keystore.password", "ssl.truststore.password"] {
        let error = listener((key, "hunter4")).unwrap_err();
        assert!(error.contains(key) && !error.contains("hunter"), "{error}");
    }
    folder.run("truncate -s 300 keys");
    assert!(listener(("ssl.keystore.type", "PKCS12")).unwrap_err().contains("cannot decode"));
}

#[test]
fn pkcs12_stores_work_with_new_and_old_ciphers() {
    let script = "openssl pkcs12 -export -in usual.pem -passout pass:hunter1 -out keys
        openssl pkcs12 -export -nokeys -in ca.crt -certpbe PBE-SHA1-3DES -macalg sha1 -passout pass:hunter2 -out trust";
    let Some(folder) = Folder::with(script) else { return };
    check_java_stores(&folder);
}

#[test]
fn jks_stores_work() {
    if Command::new("keytool").output().is_err() {
        millrace_support::skip("the command `keytool` is not installed");
        return;
    }
    let script = "openssl pkcs12 -export -in usual.pem -name own -passout pass:hunter1 -out a.p12
        keytool -importkeystore -srckeystore a.p12 -srcstorepass hunter1 -srcalias own \
            -destkeystore keys -deststoretype JKS -deststorepass hunter1 -destkeypass hunter3
        keytool -importcert -noprompt -file ca.crt -keystore trust -storetype JKS -storepass hunter2";
    let Some(folder) = Folder::with(script) else { return };
    check_java_stores(&folder);
}

#[test]
fn a_client_decrypts_its_pem_key() {
    let script =
        "for c in aes256 des3; do openssl pkcs8 -topk8 -in usual.key -v2 $c -passout pass:hunter1 -out $c; done";
    let Some(folder) = Folder::with(script) else { return };
    let client = |key: &str, password: &str| {
        let [ca, own, key] = ["ca.crt", "usual.crt", key].map(|name| folder.path(name));
        let file = format!(
            "security.protocol=SSL\nssl.ca.location={ca}\nssl.certificate.location={own}\n\
             ssl.key.location={key}\nssl.key.password={password}"
        );
        Security::from_properties(&file).unwrap().tls().unwrap().rustls_config().map_err(|error| error.to_string())
    };
    let tls = folder.listener("usual.pem", "ca.crt", "TLSv1.3").unwrap();
    assert!(connect(&tls, client("aes256", "hunter1").unwrap()).is_ok());
    assert!(client("aes256", "hunter2").unwrap_err().contains("ssl.key.password"));
    assert!(client("des3", "hunter1").unwrap_err().contains("openssl pkey"));
}
