//! Parsers of option values.

use std::fs::File;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The units of sizes in bytes, as in the broker's configuration.
const BYTES: [(&[&str], f64); 7] = [
    (&["b"], 1.0),
    (&["k", "kb"], 1e3),
    (&["m", "mb"], 1e6),
    (&["g", "gb"], 1e9),
    (&["ki", "kib"], 1024.0),
    (&["mi", "mib"], MIB),
    (&["gi", "gib"], 1024.0 * MIB),
];
const MIB: f64 = 1_048_576.0;

/// The units of times, in seconds.
const SECONDS: [(&[&str], f64); 5] =
    [(&["us", "µs"], 1e-6), (&["ms"], 1e-3), (&["s", "sec"], 1.0), (&["m", "min"], 60.0), (&["h"], 3600.0)];

/// The units of rates, in records per second.
const RATES: [(&[&str], f64); 2] = [(&["k"], 1e3), (&["m"], 1e6)];

/// Parses a number with one of `units` in any letter case. Without a unit, it counts in `plain`.
fn quantity(text: &str, units: &[(&[&str], f64)], plain: f64) -> Option<f64> {
    let text = text.trim().to_lowercase();
    let number = text.trim_end_matches(char::is_alphabetic);
    let factor = match &text[number.len()..] {
        "" => plain,
        unit => units.iter().find(|(names, _)| names.contains(&unit))?.1,
    };
    Some(number.trim().replace('_', "").parse::<f64>().ok()? * factor)
}

fn time(text: &str, plain: f64, name: &str) -> Result<Duration, String> {
    let unknown = || format!("expected a number of {name}, or a time such as 500ms or 2min");
    Duration::try_from_secs_f64(quantity(text, &SECONDS, plain).ok_or_else(unknown)?).map_err(|error| error.to_string())
}

/// Parses a time. Without a unit, it counts seconds.
pub fn seconds(text: &str) -> Result<Duration, String> {
    time(text, 1.0, "seconds")
}

/// Parses a time. Without a unit, it counts milliseconds.
pub fn millis(text: &str) -> Result<Duration, String> {
    time(text, 1e-3, "milliseconds")
}

/// Returns a parser of a size in bytes.
pub fn bytes(range: RangeInclusive<u32>) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| size(text, 1.0, "bytes", &range)
}

/// Returns a parser of a size, which it rounds to whole MiB.
pub fn mebibytes(range: RangeInclusive<u32>) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| size(text, MIB, "MiB", &range)
}

/// Parses a size, and returns it in units of 10^9 bytes.
pub fn gigabytes(text: &str) -> Result<f64, String> {
    Ok(quantity(text, &BYTES, 1e9).ok_or("expected a number of GB, or a size such as 1500MB")? / 1e9)
}

fn size(text: &str, unit: f64, name: &str, range: &RangeInclusive<u32>) -> Result<u32, String> {
    let unknown = || format!("expected a number of {name}, or a size such as 64KiB or 1MB");
    let count = (quantity(text, &BYTES, unit).ok_or_else(unknown)? / unit).round();
    if !(f64::from(*range.start())..=f64::from(*range.end())).contains(&count) {
        return Err(format!("expected {} to {} {name}", range.start(), range.end()));
    }
    Ok(count as u32)
}

/// Parses a number per second, such as `500`, `20k` or `1.5M/s`.
pub fn rate(text: &str) -> Result<f64, String> {
    let text = text.trim().to_lowercase();
    let number = text.strip_suffix("/s").unwrap_or(&text);
    quantity(number, &RATES, 1.0).ok_or_else(|| "expected a number per second, such as 500 or 20k".to_owned())
}

/// Returns a parser of a whole number per second, from 1 to `most`.
pub fn whole_rate(most: u32) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| match rate(text)?.round() {
        rate if (1.0..=f64::from(most)).contains(&rate) => Ok(rate as u64),
        _ => Err(format!("expected 1 to {most} per second")),
    }
}

/// Parses the path of a report, or `-`. A file that cannot be written would otherwise be noticed after the run.
pub fn report_file(text: &str) -> Result<PathBuf, String> {
    let path = Path::new(text);
    let tried = match path.metadata() {
        _ if text == "-" => Ok(()),
        // To open and close a pipe would end its reader.
        Ok(found) if !found.is_file() && !found.is_dir() => Ok(()),
        Ok(_) => File::options().append(true).open(path).map(drop),
        Err(_) => File::create_new(path).and_then(|_| std::fs::remove_file(path)),
    };
    tried.map(|()| path.to_owned()).map_err(|error| format!("the file cannot be written: {error}"))
}

/// Parses `key=value`. The key must not be empty.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")?;
    // Brokers take no units.
    let is_size = key.ends_with(".bytes") && value.parse::<i64>().is_err();
    let bytes = if is_size { quantity(value, &BYTES, 1.0) } else { None };
    Ok((key.to_owned(), bytes.map_or_else(|| value.to_owned(), |bytes| format!("{bytes:.0}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_take_units() {
        let values = ["segment.bytes=16MiB", "retention.bytes=-1", "x=1k"].map(|text| key_value(text).unwrap().1);
        assert_eq!(values, ["16777216", "-1", "1k"]);
        let sizes = ["100", "1KiB", "1 kb", "1.5MiB", "1e3", "1_000"].map(bytes(1..=2 << 20));
        assert_eq!(sizes, [100, 1024, 1000, 1_572_864, 1000, 1000].map(Ok));
        assert_eq!(["64", "2GiB"].map(mebibytes(1..=4096)), [Ok(64), Ok(2048)]);
        assert!(["", "0", "-1", "3MiB", "1 parsec", "nan", "inf"].map(bytes(1..=2 << 20)).iter().all(Result::is_err));
        assert_eq!(
            ["2.5", "500ms", "2MIN"].map(seconds),
            [2_500, 500, 120_000].map(|ms| Ok(Duration::from_millis(ms)))
        );
        assert_eq!(["5", "5ms", "0.005s"].map(millis), [5; 3].map(|ms| Ok(Duration::from_millis(ms))));
    }

    #[test]
    fn rates_take_thousands_and_millions() {
        assert_eq!(["500", "20k", "1.5M/s", "2 K"].map(whole_rate(2_000_000)), [500, 20_000, 1_500_000, 2_000].map(Ok));
        assert_eq!(rate(" 1k/S "), Ok(1_000.0));
        assert!(["", "0", "3m", "1kb", "nan"].map(whole_rate(2_000_000)).iter().all(Result::is_err));
    }

    #[test]
    fn the_trial_of_a_report_file_leaves_nothing_behind() {
        let folder = crate::owned::Folder::make(None, "parse").unwrap();
        let tried = |name: &str| report_file(folder.path().join(name).to_str().unwrap()).is_ok();
        assert_eq!(["new.html", "absent/new.html", ""].map(tried), [true, false, false]);
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }
}
