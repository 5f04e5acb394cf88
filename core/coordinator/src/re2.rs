//! Translates a regular expression from the syntax of RE2/J, which Kafka uses, into that of `regex-lite`.
//!
//! `regex-lite` lacks `\Q...\E`, octal escapes and Unicode classes. It also gives a meaning to text that is literal in
//! RE2: a `{` that begins no repeat, `\<`, and `[`, `&&` or `--` in a class. So the translation writes such literals as
//! numbers. It passes on whatever it does not know, and `regex-lite` decides whether that is valid.

use std::fmt::Write;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

/// The most Unicode classes in a pattern. Each has up to 800 ranges.
const MAX_UNICODE_CLASSES: usize = 100;

type Outcome<T = ()> = Result<T, &'static str>;

/// Returns `pattern` for `regex-lite`, without capture groups. With `only_ascii` the result is exact only for ASCII
/// text, and far smaller if it has Unicode classes.
pub(crate) fn translate(pattern: &str, only_ascii: bool) -> Outcome<String> {
    let mut it = Translation { rest: pattern, out: String::new(), only_ascii, depth: 0, unicode_classes: 0 };
    while let Some(c) = it.next() {
        match c {
            '\\' if it.skip("Q") => it.quoted(),
            '\\' if it.rest.starts_with(['p', 'P']) => {
                it.out.push('[');
                it.unicode_class()?;
                it.out.push(']');
            }
            '\\' => it.escape()?,
            '[' => it.class()?,
            '{' => it.repeat(),
            '(' => it.group(),
            ')' => {
                // The caller's parentheses around the pattern would make `a)(b` valid.
                it.depth = it.depth.checked_sub(1).ok_or("found a `)` without a `(`")?;
                it.out.push(c);
            }
            _ => it.out.push(c),
        }
    }
    Ok(it.out)
}

struct Translation<'a> {
    rest: &'a str,
    out: String,
    only_ascii: bool,
    /// The number of open groups.
    depth: usize,
    unicode_classes: usize,
}

impl<'a> Translation<'a> {
    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).inspect(|rest| self.rest = *rest).is_some()
    }

    /// Takes the text up to `end`, if all its characters are `allowed`, and skips `end`.
    fn take(&mut self, allowed: impl Fn(char) -> bool, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_at(self.rest.find(|c| !allowed(c))?);
        self.rest = rest.strip_prefix(end)?;
        Some(taken)
    }

    fn literal(&mut self, c: char) {
        // After `(?i)`, `regex-lite` refuses a range whose end is a letter written as a number.
        if c.is_ascii_alphabetic() {
            self.out.push(c);
        } else {
            // Writing to a string does not fail.
            let _ = write!(self.out, "\\x{{{:x}}}", u32::from(c));
        }
    }

    fn range(&mut self, first: char, last: char) {
        self.literal(first);
        self.out.push('-');
        self.literal(last);
    }

    /// Translates the text after `\Q`.
    fn quoted(&mut self) {
        let (text, rest) = self.rest.split_once("\\E").unwrap_or((self.rest, ""));
        text.chars().for_each(|c| self.literal(c));
        self.rest = rest;
    }

    /// Translates the text after `{`, which is a literal unless it begins `{n}`, `{n,}` or `{n,m}`.
    fn repeat(&mut self) {
        let before = self.rest;
        let is_count = |text: &str| text == "0" || !text.is_empty() && !text.starts_with('0') && !text.contains(',');
        let is_repeat = |counts: &&str| {
            let (least, most) = counts.split_once(',').unwrap_or((*counts, ""));
            is_count(least) && (most.is_empty() || is_count(most))
        };
        if let Some(counts) = self.take(|c| c.is_ascii_digit() || c == ',', "}").filter(is_repeat) {
            self.out.extend(["{", counts, "}"]);
        } else {
            self.rest = before;
            self.literal('{');
        }
    }

    /// Translates the text after `(`. No group captures, since the matcher needs memory for each group in each state.
    fn group(&mut self) {
        self.depth += 1;
        let before = self.rest;
        let is_name = |c: char| c.is_alphanumeric() || "_.[]".contains(c);
        let is_named = (self.skip("?P<") || self.skip("?<")) && self.take(is_name, ">").is_some_and(|n| !n.is_empty());
        if is_named || !before.starts_with('?') {
            self.out.push_str("(?:");
            return;
        }
        self.rest = before;
        if self.skip("?)") {
            self.depth -= 1;
            return;
        }
        // RE2 allows a flag to appear twice, and the last one counts.
        let flags = before.get(1..).unwrap_or_default();
        let (flags, rest) = flags.split_at(flags.find(|c| !"imsU-".contains(c)).unwrap_or(flags.len()));
        self.out.push_str("(?");
        let is_last = |(at, flag): &(usize, char)| *flag == '-' || flags.rfind(*flag) == Some(*at);
        self.out.extend(flags.char_indices().filter(is_last).map(|(_, flag)| flag));
        self.rest = rest;
    }

    /// Translates the text after a backslash.
    fn escape(&mut self) -> Outcome {
        if let Some(c) = self.escaped_character()? {
            self.literal(c);
        } else if let Some(letter) = self.next() {
            self.out.extend(['\\', letter]);
            // The braces of `\u{41}` are neither a repeat nor literals.
            if matches!(letter, 'u' | 'U') && self.skip("{") {
                self.out.push('{');
            }
        }
        Ok(())
    }

    /// Reads the text after a backslash if it stands for one character. Otherwise it reads nothing.
    fn escaped_character(&mut self) -> Outcome<Option<char>> {
        let before = self.rest;
        let number = |digits: &str, radix| {
            let number = if digits.starts_with('+') { None } else { u32::from_str_radix(digits, radix).ok() };
            number.and_then(char::from_u32).map(Some).ok_or("found an escape that is not the number of a character")
        };
        Ok(Some(match self.next().ok_or("the pattern ends with a backslash")? {
            first @ '0'..='7' => {
                let length = before.bytes().take(3).take_while(|byte| (b'0'..=b'7').contains(byte)).count();
                if first != '0' && length == 1 {
                    return Err("backreferences are not supported");
                }
                let (digits, rest) = before.split_at(length);
                self.rest = rest;
                return number(digits, 8);
            }
            'x' if self.skip("{") => return number(self.take(|c| c.is_ascii_hexdigit(), "}").unwrap_or_default(), 16),
            'x' => {
                let (digits, rest) = self.rest.split_at_checked(2).unwrap_or_default();
                self.rest = rest;
                return number(digits, 16);
            }
            'a' => '\x07',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            c if c.is_ascii_alphanumeric() => {
                self.rest = before;
                return Ok(None);
            }
            c => c,
        }))
    }

    /// Translates the text after `[`.
    fn class(&mut self) -> Outcome {
        let opening = if self.skip("^") { "[^" } else { "[" };
        self.out.push_str(opening);
        // A `]` at the beginning is a literal.
        self.class_item()?;
        while !self.skip("]") {
            self.class_item()?;
        }
        self.out.push(']');
        Ok(())
    }

    fn class_item(&mut self) -> Outcome {
        let before = self.rest;
        if self.skip("[:")
            && let Some(name) = self.take(|c| c.is_ascii_alphabetic() || c == '^', ":]")
        {
            const NAMES: &str = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
            let is_known = NAMES.split(' ').any(|known| known == name.strip_prefix('^').unwrap_or(name));
            self.out.extend(["[:", name, ":]"]);
            return if is_known { Ok(()) } else { Err("found an unknown POSIX class") };
        }
        self.rest = before;
        if self.skip("\\") && self.rest.starts_with(['p', 'P']) {
            return self.unicode_class();
        }
        self.rest = before;
        let Some(first) = self.class_character()? else { return self.escape() };
        if !self.rest.starts_with("-]") && self.skip("-") {
            let last = self.class_character()?.ok_or("a range ends with a class")?;
            self.range(first, last);
        } else {
            self.literal(first);
        }
        Ok(())
    }

    /// Reads one character of a class. Of an escape such as `\d` it reads only the backslash.
    fn class_character(&mut self) -> Outcome<Option<char>> {
        match self.next().ok_or("found a `[` without a `]`")? {
            '\\' => self.escaped_character(),
            c => Ok(Some(c)),
        }
    }

    /// Writes the ranges of `pL`, `p{Greek}`, `p{^Greek}` or `P{Greek}`, without brackets.
    fn unicode_class(&mut self) -> Outcome {
        const UNKNOWN: &str = "found an unknown Unicode class";
        self.unicode_classes += 1;
        if self.unicode_classes > MAX_UNICODE_CLASSES {
            return Err("the pattern has more than 100 Unicode classes");
        }
        let mut is_negated = self.next() == Some('P');
        let name = if self.skip("{") {
            is_negated ^= self.skip("^");
            self.take(|c| c.is_ascii_alphabetic() || c == '_', "}").map(str::to_owned)
        } else {
            self.next().map(String::from)
        };
        let name = name.ok_or(UNKNOWN)?;
        let mut class = match regex_syntax::parse(&format!("\\p{{{name}}}")).map(regex_syntax::hir::Hir::into_kind) {
            Ok(HirKind::Class(Class::Unicode(class))) => class,
            // A class with one character, such as `Zl`.
            Ok(HirKind::Literal(one)) => {
                ClassUnicode::new(String::from_utf8_lossy(&one.0).chars().map(|c| ClassUnicodeRange::new(c, c)))
            }
            // UTF-8 has no surrogates.
            _ if name == "Cs" => ClassUnicode::empty(),
            _ => return Err(UNKNOWN),
        };
        if is_negated {
            class.negate();
        }
        // `regex-lite` has no empty class. The last character of Unicode is reserved, so it can fill one.
        let first_other = if self.only_ascii { '\u{80}' } else { char::MAX };
        if self.only_ascii || class.ranges().is_empty() {
            class.push(ClassUnicodeRange::new(first_other, char::MAX));
        }
        class.iter().for_each(|range| self.range(range.start(), range.end()));
        Ok(())
    }
}
