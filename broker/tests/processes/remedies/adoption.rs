//! Scenes of a cluster that follows another one.

use super::Operator;
use crate::common::Broker;

/// Runs a command at the source.
fn there(me: &Operator, source: &Broker, line: &str) {
    let (code, output) = me.shell(&format!("millrace --bootstrap {} {line}", source.address), "a\n");
    assert_eq!(code, 0, "{line}: {output}");
}

/// Returns a source that has run `lines`, and the broker that follows it.
fn follow(me: &mut Operator, lines: &[&str]) -> [Broker; 2] {
    let source = me.start("source", &[]);
    let broker = me.start("here", &[]);
    lines.iter().for_each(|line| there(me, &source, line));
    let linked = me.copy(&me.run("adopt status", 0), "adopt --from").with("HOST:PORT", &source.address.to_string());
    assert!(me.follow(&linked.succeeds(), "adopt status").contains("Link source"));
    me.run("adopt status --wait", 0);
    [source, broker]
}

pub(super) fn promotions(me: &mut Operator) {
    let _brokers = follow(me, &["produce -- -a", "produce -- -b", "queue create --topic=-j jobs"]);
    me.follow(&me.feed("b\n", "produce -- -a", 5), "adopt promote");
    me.feed("b\n", "produce -- -a", 0);
    // The other promotions watch the source more briefly.
    me.copy(&me.run("topic describe -- -b", 0), "adopt promote").adding("--still 1s").succeeds();
    me.feed("b\n", "produce -- -b", 0);
    me.copy(&me.awaits("queue describe jobs", "is a mirror"), "adopt promote").adding("--still 1s").succeeds();
    me.awaits_end("queue describe jobs", "is a mirror");
}

pub(super) fn stopped_mirrors(me: &mut Operator) {
    let [source, _broker] = follow(me, &["produce -- -a"]);
    let stop = || {
        ["topic delete -- -a", "produce -- -a"].iter().for_each(|line| there(me, &source, line));
        me.follow(&me.cause("mirror-stopped"), "explain")
    };
    me.copy(&stop(), "adopt recopy").confirmed("--yes").succeeds();
    me.cured("mirror-stopped");
    me.run("adopt status --wait", 0);
    me.follow(&stop(), "adopt promote");
    me.cured("mirror-stopped");
    me.feed("b\n", "produce -- -a", 0);

    me.feed("own\n", "produce taken", 0);
    there(me, &source, "produce taken");
    let status = me.awaits("adopt status", "replaces the topic here");
    me.copy(&status, "adopt recopy").with("TOPIC", "taken").confirmed("--yes").succeeds();
    me.awaits("consume taken --exit-at-end --format '<%v>'", "<a>");
}

pub(super) fn retired_source(me: &mut Operator) {
    let [source, _broker] = follow(me, &["produce -- -a", "produce b"]);
    me.run("adopt promote b --still 1s", 0);
    there(me, &source, "produce b");
    assert!(me.follow(&me.cause("stray-write"), "adopt status").contains("offsets 1 to 1"));
    source.kill();
    let advice = me.cause("link-failing");
    assert!(me.follow(&advice, "adopt status").contains("Errors"));
    assert!(me.follow(&me.cause("mirror-behind"), "explain").contains("has failed"));
    me.follow(&advice, "adopt promote");
    // The stray write is an obstacle of its own.
    me.copy(&advice, "adopt end").confirmed("--waive stray").succeeds();
    ["link-failing", "mirror-behind", "stray-write"].iter().for_each(|kind| me.cured(kind));
}

pub(super) fn changed_links(me: &mut Operator) {
    let read = "consume --group g --from-beginning --max 1 a";
    let [source, _broker] = follow(me, &["produce a", "produce a", "produce -- -b", read]);
    me.run("group reset-offsets g --topic a --to-latest", 0);
    let status = me.awaits("adopt status", "mere trial");
    me.copy(&status, "group delete").with("GROUP", "g").succeeds();
    me.awaits_end("adopt status", "mere trial");

    source.pause();
    me.run("adopt verify a --no-wait", 0);
    assert!(me.follow(&me.run("adopt verify --no-wait -- -b", 5), "adopt jobs").contains("cancelled"));
    source.resume();
    me.run("adopt verify -- -b", 0);

    let link = format!("adopt --from {}", source.address);
    for (user, place) in [("-u", "need a password here"), ("v", "[logins]")] {
        there(me, &source, &format!("user add --generate -- {user}"));
        let plan = me.run(&link, 0);
        let advice = plan.split_once(place).expect(&plan).1;
        me.copy(advice, "user add").with("NAME", user).confirmed("--generate").succeeds();
        me.awaits_end(&link, place);
    }

    let narrower = format!("{link} --topics a");
    me.copy(&me.run(&narrower, 0), "topic delete").with("TOPIC", "-b").succeeds();
    assert!(!me.run(&narrower, 0).contains("outlasts"));

    me.run("adopt end --keep-mirrors", 0);
    me.follow(&me.awaits("produce a", "whose link has ended"), "adopt promote");
    me.feed("b\n", "produce a", 0);
}

/// Both clusters have given the same id to different schemas.
pub(super) fn clashing_schemas(me: &mut Operator) {
    let registry = ["schema.registry.enable=true"];
    let source = me.start("source", &registry);
    me.feed(r#""string""#, "schema register theirs - --type avro", 0);
    for (folder, has_registry) in [("one", true), ("other", false)] {
        let broker = me.start(folder, &registry);
        me.feed(r#""long""#, "schema register ours - --type avro", 0);
        broker.kill();
        let _broker = me.start(folder, &[&format!("schema.registry.enable={has_registry}")]);
        me.run(&format!("adopt --from {}", source.address), 0);
        let refusal = me.awaits("adopt recopy _schemas --yes", "`millrace ");
        if has_registry {
            me.copy(&refusal, "schema delete").with("SUBJECT", "ours").with("VERSION", "1").succeeds();
            me.run("adopt recopy _schemas --yes", 0);
        } else {
            me.follow(&refusal, "topic delete");
        }
        me.awaits("topic describe _schemas", "mirror, read-only");
    }
}
