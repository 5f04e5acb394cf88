//! The commands that messages suggest, written so that a shell runs them as they stand.
//!
//! A message has each command between backticks, with its operands before its flags, and placeholders in capitals.
//! Clients choose the names of topics, groups and users, so a name gets into a command only through [`fill`].

const START: &str = "`millrace ";

/// Returns `text` as one word of a shell.
#[must_use]
pub fn word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "/._-@=:,".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Replaces placeholders by their values, in each command of `message`.
#[must_use]
pub fn fill(message: &str, values: &[(&str, &str)]) -> String {
    rewrite(message, |words| {
        let value_of = |name: &str| values.iter().find(|(placeholder, _)| *placeholder == name).map(|one| one.1);
        let has_separator = words.iter().any(|one| one == "--");
        let first_flag = words.iter().position(|one| one.starts_with('-')).unwrap_or(words.len());
        let mut flags: Vec<String> = Vec::new();
        for one in words.split_off(first_flag) {
            let setting = one.split_once('=').and_then(|(key, name)| Some(format!("{key}={}", value_of(name)?)));
            match (value_of(&one), flags.last_mut()) {
                // As a word of its own, the value would be taken for the next flag.
                (Some(value), Some(flag)) if value.starts_with('-') => *flag = format!("{flag}={}", word(value)),
                (value, _) => flags.push(value.or(setting.as_deref()).map_or(one, word)),
            }
        }
        let hyphen = words.iter().position(|one| value_of(one).is_some_and(|value| value.starts_with('-')));
        for one in words.iter_mut() {
            *one = value_of(one).map_or_else(|| one.clone(), word);
        }
        // Only behind `--` is such an operand no flag. A command that has `--` for another purpose accepts it anyway.
        if let Some(at) = hyphen.filter(|_| !has_separator) {
            flags.push("--".to_owned());
            flags.extend(words.split_off(at));
        }
        words.append(&mut flags);
    })
}

/// Lets `change` edit each command of `message`. It gets the words after `millrace`, with their quotes.
pub fn rewrite(message: &str, mut change: impl FnMut(&mut Vec<String>)) -> String {
    let mut done = String::new();
    let mut rest = message;
    while let Some((before, line)) = rest.split_once(START) {
        let Some((mut words, after)) = split(line) else { break };
        change(&mut words);
        done.extend([before, START, &words.join(" "), "`"]);
        rest = after;
    }
    done + rest
}

/// Returns the words up to the closing backtick, and the text after it.
fn split(line: &str) -> Option<(Vec<String>, &str)> {
    let mut words = vec![String::new()];
    let mut chars = line.chars();
    let mut is_quoted = false;
    loop {
        let next = chars.next()?;
        let last = words.last_mut()?;
        match next {
            '`' if !is_quoted => return Some((words, chars.as_str())),
            ' ' if !is_quoted => words.push(String::new()),
            '\\' if !is_quoted => last.extend([next, chars.next()?]),
            _ => {
                is_quoted ^= next == '\'';
                last.push(next);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_neither_a_flag_nor_code_of_the_shell() {
        for (template, name, expected) in [
            ("topic alter NAME --set a=SIZE", "t", "topic alter t --set a=SIZE"),
            ("topic alter NAME --set a=SIZE", "-t", "topic alter --set a=SIZE -- -t"),
            ("partition force NAME 0 --voters 1", "--json", "partition force --voters 1 -- --json 0"),
            ("queue alter q --topic NAME --set a=NAME", "-t", "queue alter q --topic=-t --set a=-t"),
            ("queue work NAME -- COMMAND", "-q", "queue work -q -- COMMAND"),
            ("queue purge NAME", "it's `$a`", r"queue purge 'it'\''s `$a`'"),
            ("queue purge NAME", "", "queue purge ''"),
        ] {
            let message = |command: &str| format!("NAME's way: `millrace {command}`, or `millrace {command}`.");
            let filled = fill(&message(template), &[("NAME", name)]);
            assert_eq!(filled, message(expected));
            assert_eq!(fill(&filled, &[("OTHER", "x")]), filled);
        }
    }

    #[test]
    fn a_command_without_an_end_stays() {
        for message in ["`millrace a", "`millrace 'a`", r"`millrace a\"] {
            assert_eq!(rewrite(message, Vec::clear), message);
        }
    }
}
