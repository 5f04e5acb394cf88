//! Turns the subject of a client certificate into a user name by `ssl.principal.mapping.rules` (KIP-371, security S19).
//!
//! The rules are separated by commas. Each is `DEFAULT`, which takes the whole subject, or
//! `RULE:pattern/replacement/`, followed by `L` or `U` for lower or upper case. The first rule that matches the whole
//! subject applies.
//!
//! On a SASL_SSL listener, the user's name comes from the SASL login, not from the certificate.
//!
//! Kafka gives all certificates without a subject one empty name, so one ACL would cover them all. Millrace names such
//! a client by the certificate's subject alternative names instead. It joins all names of one kind, as in
//! `DNS:localhost,DNS:shop`, since different clients may have one name, such as `localhost`, in common. Any `=` or `,`
//! in a name is escaped, so one name cannot pose as two or as a subject.
//!
//! A certificate that matches none of `ssl.principal.mapping.rules` fails in the handshake, so its client gets an
//! alert. So does one that maps to an empty name or to `ANONYMOUS`, which is a super user while a cluster is being
//! secured.
//!
//! A rule's regular expression cannot use look-around, back references or Unicode classes.

use millrace_types::Principal;
use regex_lite::{Captures, Regex};
use thiserror::Error;

/// The reason why a valid client certificate identifies no user.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum NoPrincipal {
    #[error("the subject of the certificate cannot be read")]
    Malformed,
    #[error("no rule of `ssl.principal.mapping.rules` matches the subject {0:?}")]
    NoRule(String),
    #[error("the subject {0:?} maps to an empty name or to ANONYMOUS: change it, or `ssl.principal.mapping.rules`")]
    Reserved(String),
}

/// The parsed value of `ssl.principal.mapping.rules`.
#[derive(Debug)]
pub(super) struct Rules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    Default,
    Replace { whole: Regex, pattern: Regex, replacement: String, case: fn(&str) -> String },
}

impl Rules {
    /// Parses the rules. The error names the first rule that is malformed, or whose pattern cannot be used.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches(|letter: char| letter == ',' || letter.is_whitespace());
            if rest.is_empty() {
                return Ok(Self(rules));
            }
            let (rule, after) = Rule::parse(rest)?;
            rules.push(rule);
            rest = after;
        }
    }

    /// Returns the principal of a client whose certificate has the subject `subject`.
    ///
    /// No certificate makes a client `User:ANONYMOUS`, since that is a super user while a cluster is being secured.
    pub(super) fn principal(&self, subject: &str) -> Result<Principal, NoPrincipal> {
        let name = self.0.iter().find_map(|rule| rule.apply(subject));
        let principal = Principal::user(&name.ok_or_else(|| NoPrincipal::NoRule(subject.to_owned()))?);
        if principal.name().is_empty() || principal.is_anonymous() {
            return Err(NoPrincipal::Reserved(subject.to_owned()));
        }
        Ok(principal)
    }
}

impl Rule {
    /// Parses the rule at the start of `text`, and returns it with the text after it.
    fn parse(text: &str) -> Result<(Self, &str), String> {
        let malformed =
            || format!("`{text}` is no rule: write DEFAULT or RULE:pattern/replacement/ with an optional L or U");
        let (rule, rest) = if let Some(rest) = text.strip_prefix("DEFAULT") {
            (Self::Default, rest)
        } else {
            let (pattern, rest) = text.strip_prefix("RULE:").and_then(until_slash).ok_or_else(malformed)?;
            let (replacement, rest) = until_slash(rest).ok_or_else(malformed)?;
            let (case, rest): (fn(&str) -> String, _) = match rest.split_at_checked(1) {
                Some(("L", rest)) => (str::to_lowercase, rest),
                Some(("U", rest)) => (str::to_uppercase, rest),
                _ => (str::to_owned, rest),
            };
            let unusable = |reason: String| format!("the pattern `{pattern}` cannot be used: {reason}");
            let translated = from_java(pattern).map_err(unusable)?;
            let compile = |pattern: &str| Regex::new(pattern).map_err(|error| unusable(error.to_string()));
            let pattern = compile(&translated)?;
            let whole = compile(&format!(r"\A(?:{translated})\z"))?;
            (Self::Replace { whole, pattern, replacement: replacement.to_owned(), case }, rest)
        };
        let rest = rest.trim_start();
        if rest.is_empty() || rest.starts_with(',') { Ok((rule, rest)) } else { Err(malformed()) }
    }

    /// Returns the user name for `subject`, or `None` if the rule does not match all of it.
    fn apply(&self, subject: &str) -> Option<String> {
        let Self::Replace { whole, pattern, replacement, case } = self else { return Some(subject.to_owned()) };
        if !whole.is_match(subject) {
            return None;
        }
        // Kafka replaces every match, as Java's `replaceAll` does. Unlike `Regex::replace_all`, that includes an empty
        // match right after another match. So `RULE:.*/x/` gives `xx`.
        let mut name = String::new();
        let mut copied = 0;
        let mut next = Some(0);
        while let Some(groups) = next.and_then(|at| pattern.captures_at(subject, at)) {
            let found = groups.get(0)?;
            name.push_str(subject.get(copied..found.start())?);
            expand(replacement, &groups, &mut name);
            copied = found.end();
            let following = subject.get(copied..)?.chars().next();
            next = if found.is_empty() { following.map(|letter| copied + letter.len_utf8()) } else { Some(copied) };
        }
        Some(case(&(name + subject.get(copied..)?)))
    }
}

/// Splits `text` at its first slash that has no backslash before it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut letters = text.char_indices();
    loop {
        match letters.next()? {
            (at, '/') => return Some((text.get(..at)?, text.get(at + 1..)?)),
            (_, '\\') => drop(letters.next()),
            _ => {}
        }
    }
}

/// Handles the parts of Java's syntax that `regex_lite` would accept with another meaning. It refuses the other parts
/// that it lacks, such as look-around.
fn from_java(pattern: &str) -> Result<String, String> {
    let mut translated = String::new();
    let mut letters = pattern.chars();
    let mut in_class = false;
    let mut after_quantifier = false;
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => match letters.next() {
                Some(bracket @ ('<' | '>')) => translated.push(bracket),
                escaped => translated.extend(std::iter::once('\\').chain(escaped)),
            },
            '+' if after_quantifier => return Err("possessive quantifiers are not supported".to_owned()),
            _ => translated.push(letter),
        }
        in_class = letter == '[' || (in_class && letter != ']');
        after_quantifier = !in_class && "*+?}".contains(letter);
    }
    Ok(translated)
}

/// Appends `replacement` to `name`. In it, `$1` and `${name}` stand for groups, and a backslash quotes the next letter.
fn expand(replacement: &str, groups: &Captures<'_>, name: &mut String) {
    let mut letters = replacement.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => name.extend(letters.next()),
            '$' if let Some((text, rest)) = group(letters.as_str(), groups) => {
                name.push_str(text);
                letters = rest.chars();
            }
            _ => name.push(letter),
        }
    }
}

/// Reads the reference to a group at the start of `text`. Returns the text that the group has matched, and the rest.
///
/// A number takes as many digits as still name a group: with two groups, `$12` is the first group and the digit 2.
fn group<'t, 's>(text: &'t str, groups: &Captures<'s>) -> Option<(&'s str, &'t str)> {
    if let Some((name, rest)) = text.strip_prefix('{').and_then(|text| text.split_once('}')) {
        return Some((groups.name(name).map_or("", |found| found.as_str()), rest));
    }
    (1..=text.bytes().take_while(u8::is_ascii_digit).count()).rev().find_map(|digits| {
        let (number, rest) = text.split_at_checked(digits)?;
        let number = number.parse().ok().filter(|number| *number < groups.len())?;
        Some((groups.get(number).map_or("", |found| found.as_str()), rest))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rules: &str, subject: &str) -> Result<String, NoPrincipal> {
        Rules::parse(rules).expect(rules).principal(subject).map(|principal| principal.name().to_owned())
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_applies() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L, RULE:^CN=(.*?),OU=(.*?),O=(.*?),C=(.*?)$/$1@$2/L,\n\
                     RULE:^cn=(.*?),ou=(.*?),dc=(.*?)$/$1@$2/U, RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U, DEFAULT";
        for (subject, expected) in [
            ("CN=Ada,OU=ServiceUsers,O=Org,C=US", "ada"),
            ("CN=Ada,OU=Lab,O=Org,C=US", "ada@lab"),
            ("cn=ada,ou=lab,dc=org", "ADA@LAB"),
            ("cN=ada,OU=Lab,O=Some Org", "ADA"),
            ("OU=Lab,O=Some Org,C=US", "OU=Lab,O=Some Org,C=US"),
        ] {
            assert_eq!(name(rules, subject).as_deref(), Ok(expected));
        }
        assert_eq!(name("RULE:CN=a/x/", "CN=a,O=b"), Err(NoPrincipal::NoRule("CN=a,O=b".into())));
        assert_eq!(name("", "CN=a"), Err(NoPrincipal::NoRule("CN=a".into())));
    }

    #[test]
    fn patterns_and_replacements_mean_what_they_mean_in_java() {
        for (rules, subject, expected) in [
            (r"RULE:^CN=((\\, *|\w)+)(,.*|$)/$1/,DEFAULT", r"CN=Doe\, Jo,OU=X", r"Doe\, Jo"),
            (r"RULE:^CN=([^,DEFAULT,]+)(,.*|$)/$1/", "CN=jo,OU=X", "jo"),
            (r"RULE:^CN=(a)\/(b)?$/$1_x$2$12$3\/\$1/", "CN=a/", "a_xa2$3/$1"),
            (r"RULE:^CN=\<(?<user>[+*+\w]+)\>$/${user}/", "CN=<e+a>", "e+a"),
            ("RULE:.*/x/", "CN=é", "xx"),
            ("RULE:CN=(.*?)/$1/", "CN=a,O=b", "a,O=b"),
        ] {
            assert_eq!(name(rules, subject).as_deref(), Ok(expected), "{rules}");
        }
    }

    #[test]
    fn rules_are_split_at_commas_outside_of_them() {
        for (rules, count) in [
            (" , ,, ", 0),
            ("RULE://", 1),
            (",,RULE:  /  /U  ,,, DEFAULT ,", 2),
            (r"RULE:\/\\\(\)\n\t/\/\//", 1),
            (r"RULE:,RULE:,/,RULE:,\//U,RULE:,/RULE:,/,RULE:,RULE:,/L,RULE:,/L,RULE:, DEFAULT, /DEFAULT/,DEFAULT", 5),
        ] {
            assert_eq!(Rules::parse(rules).expect(rules).0.len(), count, "{rules}");
        }
    }

    #[test]
    fn malformed_rules_and_unsupported_patterns_are_refused() {
        let malformed =
            ["default", "DEFAUL", "DEFAULT/L", "rule:a/b/", "RULE:a/$1", "RULE:a/b/L/U", "RULE:a/LU", "RULE:a/b/é"];
        for rules in malformed {
            assert!(Rules::parse(rules).expect_err(rules).contains("is no rule"));
        }
        for pattern in ["(?=a)a", r"(a)\1", "a*+", r"\p{Alpha}", r"\Qa\E", "[a-z&&[^b]]", "a)(b"] {
            assert!(Rules::parse(&format!("RULE:{pattern}/x/")).expect_err(pattern).contains("cannot be used"));
        }
    }

    #[test]
    fn no_certificate_is_anonymous_or_nameless() {
        for (rules, subject) in
            [("RULE:^CN=(.*)$/$1/U", "CN=anonymous"), ("RULE:^CN=(.*)$/$1/", "CN="), ("DEFAULT", "")]
        {
            assert_eq!(name(rules, subject), Err(NoPrincipal::Reserved(subject.into())));
        }
    }
}
