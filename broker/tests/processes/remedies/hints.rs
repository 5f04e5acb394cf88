//! Scenes of a lone broker: mistakes, topics that refuse writes, and logins.

use super::Operator;
use crate::common::pki::Ca;
use crate::common::{command, lasting_address, launch};
use crate::serve::refused;

pub(super) fn mistakes(me: &mut Operator) {
    let broker = me.start("data", &[]);
    let missing = me.run("topic describe -- -t", 4);
    me.follow(&missing, "topic create");
    assert!(me.follow(&missing, "topic list").contains("\n-t "));
    assert!(me.follow(&me.feed("a\n", "produce --partition 9 -- -t", 4), "topic describe").contains("topic -t "));
    let unknown = me.run("topic create other --set retention=1", 5);
    me.run("topic create plain", 0);
    assert!(me.copy(&unknown, "topic describe").with("NAME", "plain").succeeds().contains("retention.ms"));

    me.follow(&me.run("kv put -- -s key value", 4), "kv create");
    me.run("kv put -- -s key value", 0);
    me.copy(&me.run("kv get plain key", 5), "kv create").with("NAME", "new").succeeds();
    me.run("kv put new key value", 0);

    let mut member = launch::isolated(crate::common::binary());
    member.args(["consume", "plain", "--group=-it's $a", "--bootstrap", &broker.address.to_string()]);
    let _member = crate::common::Process::start(&mut member).expect("it runs");
    me.awaits("group list", "Stable");
    assert!(me.follow(&me.run("group describe other", 4), "group list").contains("-it's $a"));
    assert!(me.follow(&me.run(r#"group delete -- "-it's \$a""#, 5), "group describe").contains("plain"));

    let (_, ignored) = me.shell("millrace config check -- --set ssl.provider=x --set remote.x=1 --set sasl.x=1", "");
    assert!(me.follow(&ignored, "config check").contains("ssl.keystore.location"));
    assert!(me.copy(&me.shell("millrace help", "").1, "help").with("COMMAND", "topic").succeeds().contains("alter"));

    // Only a browser fills in the console's template.
    let welcome = include_str!("../../../http/src/console/pages/welcome.js").replace("${name}", "plain");
    me.feed("first\n", "produce plain", 0);
    assert!(me.copy(&welcome, "consume").adding(&me.flags).adding("--max 1").succeeds().starts_with("first"));

    let crowded = me.start("crowded", &["max.connections.per.ip=1"]);
    let _only = std::net::TcpStream::connect(crowded.address).expect("connected");
    let closed = me.awaits("topic list --timeout 1", "may have too many");
    let status = me.copy(&closed, "cluster status").with("HOST:9644", &crowded.admin.to_string()).succeeds();
    assert!(status.contains("as broker 1 sees it"), "{status}");
}

/// The operator knows only the admin interface here, which `topic alter` does not take.
pub(super) fn unwritable_topics(me: &mut Operator) {
    let broker = me.start("data", &["schema.registry.enable=true"]);
    for name in ["-a", "b"] {
        me.run(&format!("topic create --set confluent.value.schema.validation=true -- {name}"), 0);
    }
    me.run("kv create -- -s", 0);
    me.run("kv put -- -s key value", 0);
    me.run("topic alter --set conditional.append.max.bytes=1 -- -s", 0);
    broker.kill();
    let broker = me.start("data", &["schema.registry.enable=true"]);
    me.flags = format!("--admin {}", broker.admin);

    me.follow(&me.awaits("explain -- -a", "refuses every value"), "topic alter");
    me.awaits("explain -- -a", "is healthy");
    std::fs::write(me.site.path("b.avsc"), r#""string""#).expect("written");
    let advice = me.awaits("explain b", "refuses every value");
    me.copy(&advice, "schema register").with("SUBJECT", "b-value").with("FILE", "b.avsc").succeeds();
    me.awaits("explain b", "is healthy");

    me.cause("too-many-keys");
    me.copy(&me.awaits("explain -- -s", "Raise it"), "topic alter").with("SIZE", "1MiB").succeeds();
    me.cured("too-many-keys");

    // A script may add its own address to a suggested command, and stored text is no suggestion.
    me.turn_to(&broker);
    me.run(&format!("topic list {}", me.flags), 0);
    let schema = r#"{"type":"enum","name":"e","doc":"`millrace topic list`","symbols":["a"]}"#;
    me.feed(schema, "schema register e - --type avro", 0);
    assert!(me.run("schema get e", 0).contains("`millrace topic list`"));
}

pub(super) fn logins(me: &mut Operator) {
    const SASL: &str = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT";
    const JAAS: &str = "sasl.jaas.config=PlainLoginModule required user_-a=password;";
    let file = "profile.p.security.protocol=SASL_PLAINTEXT\nprofile.p.sasl.mechanism=SCRAM-SHA-256\n";
    std::fs::write(me.site.path("my client's file"), file).expect("written");
    let login = r#" --client-config "my client's file" --profile p --user=-a"#;
    let broker = me.start("data", &[SASL, JAAS, "authorizer.class.name=standard", "super.users=User:-a"]);
    me.flags += login;
    me.follow(&me.run("acl delete --principal b --topic t --operation read", 4), "acl list");
    me.follow(&me.run("quota delete --principal b", 4), "quota list");
    assert!(me.follow(&me.run("user delete b", 4), "user list").contains("\n-a "));
    me.run("user add --generate -- '-b c'", 0);
    let exists = me.run("user add --generate -- '-b c'", 5);
    assert!(me.copy(&exists, "user password").confirmed("--password-stdin").feed("new", 0).contains("changed -b c"));
    broker.kill();

    // A broker that does not start cannot know the way to its cluster.
    let error = refused(command(&me.site.path("data"), &[SASL]));
    let broker = me.start("data", &[SASL, JAAS, "super.users=User:-a"]);
    me.copy(&error, "user delete").adding(&(me.flags.clone() + login)).succeeds();
    broker.kill();
    me.start("data", &[SASL]);

    let guarded = lasting_address();
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,GUARDED://{guarded}");
    let protocols = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,GUARDED:SASL_PLAINTEXT";
    let broker = me.start("empty", &[&listeners, protocols]);
    let first = me.copy(&broker.logged("there is no user yet"), "user add").with("NAME", "-a").adding(&me.flags);
    first.confirmed("--password-stdin").feed("password", 0);
    me.flags = format!("--bootstrap {guarded}{login}");
    me.awaits("user list", "\n-a ");
}

pub(super) fn certificates(me: &mut Operator) {
    assert_eq!(me.shell("millrace secure keys", "").0, 0);
    let own = me.site.path("keys/brokers/localhost");
    Ca::new("earlier").expired("broker").write(&own.join("broker.pem"));
    let _broker = me.start("data", &[&format!("security.dir={}", own.display())]);
    me.flags += " --client-config keys/clients/admin.properties";
    me.copy(&me.run("topic list", 3), "secure").with("DIR", "keys").succeeds();
    me.awaits_end("topic list", "expired");

    let (_, refusal) = me.shell("millrace secure keys --administrator second", "");
    me.copy(&refusal, "user add").with("NAME", "second").adding(&me.flags).confirmed("--generate").succeeds();
    me.awaits("user list", "\nsecond ");
}
