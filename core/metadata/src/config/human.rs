//! Parses human-friendly values such as `7d`, `512 MiB`, `1_000`, `ZSTD` and `yes`. Configuration files and the command
//! line accept these forms; Kafka protocol requests accept only Kafka's own syntax.

use millrace_types::quantity::{Quantity, Units, size_of_unit};

use super::key::{ConfigError, Key, Kind, Unit, Valid, list};

/// The units of sizes, in bytes.
const BYTES: &Units = &[
    (&["b", "byte", "bytes"], 1),
    (&["k", "kb"], 1_000_u64.pow(1)),
    (&["m", "mb"], 1_000_u64.pow(2)),
    (&["g", "gb"], 1_000_u64.pow(3)),
    (&["t", "tb"], 1_000_u64.pow(4)),
    (&["p", "pb"], 1_000_u64.pow(5)),
    (&["e", "eb"], 1_000_u64.pow(6)),
    (&["ki", "kib"], 1 << 10),
    (&["mi", "mib"], 1 << 20),
    (&["gi", "gib"], 1 << 30),
    (&["ti", "tib"], 1 << 40),
    (&["pi", "pib"], 1 << 50),
    (&["ei", "eib"], 1 << 60),
];

/// The units of times, in milliseconds.
const MILLIS: &Units = &[
    (&["ms", "msec", "msecs", "milli", "millis", "millisecond", "milliseconds"], 1),
    (&["s", "sec", "secs", "second", "seconds"], 1_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    (&["d", "day", "days"], 86_400_000),
    (&["w", "wk", "week", "weeks"], 604_800_000),
];

impl Key {
    /// Converts a human-friendly value to Kafka's syntax, for example `1s` to `1000` for a key in milliseconds, `yes`
    /// to `true`, and `ZSTD` to `zstd`. Other text is returned unchanged, for [`Key::normalize`] to validate.
    ///
    /// # Errors
    /// When a number is ambiguous, or not a whole number of the key's units.
    pub fn plain(&self, text: &str) -> Result<String, ConfigError> {
        let text = text.trim();
        match self.kind {
            Kind::Boolean(_) => Ok(truth(text).map_or_else(|| text.to_owned(), |truth| truth.to_string())),
            Kind::Short(_) | Kind::Int(_) | Kind::IntOrDefault(_) | Kind::Long(_) => {
                number(text, self.unit).map_err(|reason| self.invalid(text, &reason))
            }
            Kind::Ratio(_) | Kind::Rate(_) => Ok(text.to_owned()),
            Kind::Text(_, valid) => Ok(spelled(text, valid)),
            Kind::List(_, valid) => {
                Ok(list(text).into_iter().map(|element| spelled(element, valid)).collect::<Vec<_>>().join(","))
            }
        }
    }

    /// Converts and normalizes a value that a person has typed.
    ///
    /// # Errors
    /// When the value is ambiguous, invalid or not supported.
    pub fn read(&self, text: &str) -> Result<String, ConfigError> {
        self.normalize(&self.plain(text)?)
    }
}

fn truth(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Returns the valid value that matches `text`, ignoring case and the package of a class; or else `text` itself.
fn spelled(text: &str, valid: Valid) -> String {
    let words = match valid {
        Valid::OneOf(words) | Valid::OneOfOrAfter(words) | Valid::OneOfOrDuration(words) => words,
        Valid::Any | Valid::NotEmpty | Valid::Replicas | Valid::TopicRules => &[],
    };
    let is_meant =
        |word: &str| [word, word.rsplit('.').next().unwrap_or(word)].iter().any(|it| it.eq_ignore_ascii_case(text));
    words.iter().find(|word| is_meant(word)).map_or(text, |word| *word).to_owned()
}

/// Converts a number, with or without a unit, to `unit`.
fn number(text: &str, unit: Unit) -> Result<String, String> {
    let bare = text.replace('_', "");
    if is_grouped(text) && bare.parse::<i64>().is_ok() {
        return Ok(bare);
    }
    if text.is_empty() || !text.starts_with(|first: char| first.is_ascii_digit()) {
        return Ok(text.to_owned());
    }
    if text.contains(',') {
        return Err("a comma is ambiguous: write 1000, 1_000 or 1.5".to_owned());
    }
    if text.chars().all(is_of_number) {
        return Ok(text.to_owned());
    }
    let mut rest = text;
    let mut sum = Exact::default();
    while !rest.is_empty() {
        let (term, further_terms) = Quantity::split_first(rest);
        if !is_decimal(term.number) || term.unit.is_empty() {
            return Err(expected(unit).to_owned());
        }
        let Some(factor) = factor(term.unit, unit)? else { return Err(expected(unit).to_owned()) };
        sum = sum.plus(term.number, u128::from(factor)).ok_or_else(|| "the number is too large".to_owned())?;
        rest = further_terms;
        if unit == Unit::Bytes && !rest.is_empty() {
            return Err(expected(unit).to_owned());
        }
    }
    let one = own_factor(unit);
    sum.whole(one).ok_or_else(|| format!("it is not a whole number of {}", plural(unit)))
}

fn is_of_number(c: char) -> bool {
    c.is_ascii_digit() || c == '.' || c == '_'
}

/// Whether `digits` has the form of `1_000` or `1.5`.
fn is_decimal(digits: &str) -> bool {
    !digits.is_empty() && digits.chars().all(is_of_number) && is_grouped(digits) && digits.matches('.').count() <= 1
}

/// Whether all underscores are between digits.
fn is_grouped(digits: &str) -> bool {
    !digits.starts_with('_') && !digits.ends_with('_') && !digits.contains("__")
}

const fn expected(unit: Unit) -> &'static str {
    match unit {
        Unit::Bytes => {
            "write a number of bytes, or one with a unit, such as 512MiB (1024 x 1024) or 500MB (1000 x 1000)"
        }
        Unit::None | Unit::Records => "write a number without a unit",
        Unit::Millis | Unit::Seconds | Unit::Minutes | Unit::Hours => {
            "write a number, or one with a unit: ms, s, min, h, d or w, such as 90s, 7d or 1h 30min"
        }
    }
}

const fn plural(unit: Unit) -> &'static str {
    match unit {
        Unit::None | Unit::Records => "units",
        Unit::Bytes => "bytes",
        Unit::Millis => "milliseconds",
        Unit::Seconds => "seconds",
        Unit::Minutes => "minutes",
        Unit::Hours => "hours",
    }
}

/// The size of one `unit` in bytes or milliseconds, for example 1,000 for seconds.
const fn own_factor(unit: Unit) -> u128 {
    match unit {
        Unit::None | Unit::Records | Unit::Bytes | Unit::Millis => 1,
        Unit::Seconds => 1_000,
        Unit::Minutes => 60_000,
        Unit::Hours => 3_600_000,
    }
}

/// The size of the unit suffix `word` in bytes or milliseconds. `None` if the suffix is unknown or does not fit the
/// key's `unit`, such as `MiB` for a duration.
fn factor(word: &str, unit: Unit) -> Result<Option<u64>, String> {
    let lower = word.to_lowercase();
    match unit {
        Unit::None | Unit::Records => Ok(None),
        Unit::Bytes => Ok(size_of_unit(&lower, BYTES)),
        Unit::Millis | Unit::Seconds | Unit::Minutes | Unit::Hours => {
            // Reject `M` instead of reading it as minutes: a user who means a retention of three months by `3M` would
            // lose nearly all records.
            if word == "M" || lower.starts_with("mo") || lower.starts_with('y') {
                return Err("months and years have no fixed length: write days, as 90d; minutes are min".to_owned());
            }
            Ok(size_of_unit(&lower, MILLIS))
        }
    }
}

/// An exact decimal fraction: `value` / 10^`places`.
#[derive(Default, Clone, Copy)]
struct Exact {
    value: u128,
    places: u32,
}

impl Exact {
    /// Adds `digits` times `factor`; `None` if the result is too large, or if there is more than one decimal point.
    fn plus(self, digits: &str, factor: u128) -> Option<Self> {
        let digits = digits.replace('_', "");
        let (whole, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
        let fraction = fraction.trim_end_matches('0');
        let added = Self {
            value: format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul(factor)?,
            places: u32::try_from(fraction.len()).ok()?,
        };
        let places = self.places.max(added.places);
        let scaled = |one: Self| one.value.checked_mul(10u128.checked_pow(places - one.places)?);
        Some(Self { value: scaled(self)?.checked_add(scaled(added)?)?, places })
    }

    /// Divides this number by `one`, the size of the target unit. Returns `None` unless the result is a whole number.
    fn whole(self, one: u128) -> Option<String> {
        let divisor = one.checked_mul(10u128.checked_pow(self.places)?)?;
        self.value.is_multiple_of(divisor).then(|| (self.value / divisor).to_string())
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{broker_key, topic_key};

    fn read(name: &str, text: &str) -> Result<String, String> {
        let key = topic_key(name).or_else(|| broker_key(name)).unwrap();
        key.read(text).map_err(|error| error.to_string())
    }

    #[test]
    fn durations_are_converted_to_the_unit_of_the_key() {
        for (text, expected) in [
            ("7d", "604800000"),
            ("7 D", "604800000"),
            ("1 week", "604800000"),
            ("1h30m", "5400000"),
            ("1h 30 min", "5400000"),
            ("1.5 hours", "5400000"),
            ("90S", "90000"),
            ("250ms", "250"),
            ("5_000", "5000"),
            (" 5000 ", "5000"),
            ("-1", "-1"),
        ] {
            assert_eq!(read("retention.ms", text).as_deref(), Ok(expected), "{text}");
        }
        assert_eq!(read("log.retention.hours", "7d").as_deref(), Ok("168"));
        assert_eq!(read("offsets.retention.minutes", "2 h").as_deref(), Ok("120"));
        assert!(read("log.retention.hours", "90m").unwrap_err().contains("not a whole number of hours"));
    }

    #[test]
    fn sizes_are_converted_to_bytes() {
        for (text, expected) in [
            ("1GB", "1000000000"),
            ("1 gib", "1073741824"),
            ("512 MiB", "536870912"),
            ("512Mi", "536870912"),
            ("1.5k", "1500"),
            ("100_000 b", "100000"),
        ] {
            assert_eq!(read("retention.bytes", text).as_deref(), Ok(expected), "{text}");
        }
        assert!(read("segment.bytes", "2GiB").unwrap_err().contains("Not a number of type INT"));
    }

    #[test]
    fn an_ambiguous_number_is_refused_with_a_remedy() {
        for (name, text, remedy) in [
            ("retention.ms", "3M", "90d"),
            ("retention.ms", "3 months", "90d"),
            ("retention.ms", "1,000", "1_000"),
            ("retention.ms", "7x", "7d"),
            ("retention.ms", "7MB", "7d"),
            ("retention.ms", "7 8", "7d"),
            ("retention.ms", "7..5d", "7d"),
            ("retention.bytes", "7d", "512MiB"),
            ("retention.bytes", "1.5b", "not a whole number of bytes"),
            ("min.insync.replicas", "2 d", "without a unit"),
            ("retention.ms", "1__0", "LONG"),
            ("retention.ms", "1.5", "LONG"),
            ("retention.ms", "99999999999999999999999999999999999999999d", "too large"),
            ("retention.ms", "99999999999999d", "LONG"),
            ("retention.ms", "abc", "Not a number of type LONG"),
            ("retention.ms", "", "Not a number of type LONG"),
        ] {
            let error = read(name, text).unwrap_err();
            assert!(error.contains(remedy), "{text}: {error}");
        }
    }

    #[test]
    fn words_are_recognized_in_upper_and_lower_case() {
        assert_eq!(read("compression.type", "ZSTD").as_deref(), Ok("zstd"));
        assert_eq!(read("message.timestamp.type", "logappendtime").as_deref(), Ok("LogAppendTime"));
        assert_eq!(read("cleanup.policy", "Delete").as_deref(), Ok("delete"));
        for (text, expected) in [("yes", "true"), ("ON", "true"), ("1", "true"), ("False", "false"), ("off", "false")] {
            assert_eq!(read("auto.create.topics.enable", text).as_deref(), Ok(expected), "{text}");
        }
        assert!(read("auto.create.topics.enable", "perhaps").is_err());
    }
}
