//! Tests of the ACLs that flags stand for.

use clap::Parser;

use super::*;

#[derive(Parser)]
struct Shell {
    #[command(flatten)]
    rules: Rules,
}

fn rules(line: &str) -> Rules {
    Shell::try_parse_from(std::iter::once("acl").chain(line.split_whitespace())).unwrap().rules
}

fn short<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> String {
    let one = |acl: &Acl| format!("{} {} {}", acl.permission, acl.operation, acl.resource_name);
    acls.into_iter().map(one).collect::<Vec<_>>().join(", ")
}

#[test]
fn shorthands_stand_for_the_operations_that_clients_need() {
    for (line, expected) in [
        ("--producer --topic t", "ALLOW WRITE t, ALLOW CREATE t, ALLOW DESCRIBE t"),
        ("--consumer --topic t --group g", "ALLOW READ t, ALLOW DESCRIBE t, ALLOW READ g"),
        ("--consumer --topic t --deny", "DENY READ t"),
        ("--role monitor", "ALLOW DESCRIBE kafka-cluster"),
        ("--role admin", "ALLOW ALL *, ALLOW ALL *, ALLOW ALL kafka-cluster, ALLOW ALL *"),
    ] {
        let acls = rules(&format!("--principal a --principal User:a {line}")).to_add().unwrap();
        assert_eq!(short(&acls), expected);
        assert!(acls.iter().all(|acl| acl.principal == "User:a" && acl.host == "*"));
    }
}

#[test]
fn an_acl_that_could_never_apply_is_refused() {
    for line in ["--topic t", "--operation read", "--operation write --group g", "--prefix --group g* --operation read"]
    {
        assert!(rules(&format!("--principal a {line}")).to_add().is_err(), "{line}");
    }
    for flag in ["--topic=orders*", "--host=10.0.0.0/33", "--principal=User:"] {
        assert!(Shell::try_parse_from(["acl", flag]).is_err(), "{flag}");
    }
}

#[test]
fn listing_includes_wildcards_and_deleting_does_not() {
    let lines = ["a --topic pay", "a --topic pay --deny", "a --topic p --prefix", "* --topic *", "b --topic other"];
    let add = |line| rules(&format!("--operation read --principal {line}")).to_add().unwrap();
    let acls: Vec<Acl> = lines.into_iter().flat_map(add).collect();
    for (line, is_wide, expected) in [
        ("--topic pay", true, "ALLOW READ pay, DENY READ pay, ALLOW READ p, ALLOW READ *"),
        ("--principal b", true, "ALLOW READ *, ALLOW READ other"),
        ("--principal b", false, "ALLOW READ other"),
        ("--topic pay", false, "ALLOW READ pay, DENY READ pay"),
        ("--topic pay --consumer", false, "ALLOW READ pay"),
        ("--deny", false, "DENY READ pay"),
        ("--topic p", false, ""),
        ("--topic p --prefix", false, "ALLOW READ p"),
    ] {
        let rules = rules(line);
        let is_selected = rules.selection(is_wide).unwrap();
        assert_eq!(short(acls.iter().filter(|acl| is_selected(acl))), expected, "{line}");
    }
}
