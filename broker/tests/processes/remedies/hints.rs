//! Scenes of a lone broker: mistakes, topics that refuse writes, and logins.

use super::Operator;
use crate::common::{command, launch};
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
}
