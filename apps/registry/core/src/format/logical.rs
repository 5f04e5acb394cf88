//! Times and decimals as text, in both directions. Times cover every 64-bit count, which libraries for dates do not.

use super::error::SchemaError;
use super::limits::Limit;

pub(super) const NANOS_PER_SECOND: i128 = 1_000_000_000;
pub(super) const NANOS_PER_DAY: i128 = 86_400 * NANOS_PER_SECOND;
/// The conversion to digits takes quadratic time.
const DECIMAL_BYTES: Limit = Limit(1024, "bytes in a decimal");
const DECIMAL_DIGITS: Limit = Limit(2400, "digits in a decimal");
/// A larger scale is written as an exponent.
const MAX_PLAIN_SCALE: usize = 100;
/// The Gregorian calendar repeats every 400 years. Its years begin in March here, so that the leap day comes last.
const DAYS_PER_ERA: i128 = 146_097;
const DAYS_BEFORE_1970: i128 = 719_468;

/// Converts days since 1970. A year outside of 0 to 9999 has a sign, as in ISO 8601.
pub(super) fn date(days: i128) -> String {
    let era = (days + DAYS_BEFORE_1970).div_euclid(DAYS_PER_ERA);
    let day = (days + DAYS_BEFORE_1970).rem_euclid(DAYS_PER_ERA);
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let year = era * 400 + year + i128::from(month >= 10);
    let day = day - (153 * month + 2) / 5 + 1;
    let year = if (0..=9999).contains(&year) { format!("{year:04}") } else { format!("{year:+07}") };
    format!("{year}-{:02}-{day:02}", (month + 2) % 12 + 1)
}

/// Converts the nanoseconds since midnight.
pub(super) fn time_of_day(nanos: i128) -> String {
    let seconds = nanos / NANOS_PER_SECOND;
    let fraction = format!(".{:09}", nanos % NANOS_PER_SECOND);
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{:02}:{:02}:{:02}{fraction}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// Converts nanoseconds since 1970, without a zone.
pub(super) fn date_time(nanos: i128) -> String {
    format!("{}T{}", date(nanos.div_euclid(NANOS_PER_DAY)), time_of_day(nanos.rem_euclid(NANOS_PER_DAY)))
}

fn digits(text: &str, most: usize) -> Option<i128> {
    text.parse().ok().filter(|_| text.len() <= most && text.bytes().all(|digit| digit.is_ascii_digit()))
}

/// Reads `YYYY-MM-DD` as days since 1970.
pub(super) fn read_date(text: &str) -> Option<i128> {
    let mut parts = text.rsplitn(3, '-');
    let day = digits(parts.next()?, 2)?;
    let month = digits(parts.next()?, 2)?;
    let year = parts.next()?;
    let year = i128::from(year.parse::<i64>().ok().filter(|_| year.len() >= 4)?) - i128::from(month <= 2);
    let era = year.div_euclid(400);
    let year = year.rem_euclid(400);
    let in_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let days = era * DAYS_PER_ERA + 365 * year + year / 4 - year / 100 + in_year - DAYS_BEFORE_1970;
    date(days).ends_with(&format!("-{month:02}-{day:02}")).then_some(days)
}

/// Reads `HH:MM`, `HH:MM:SS` or `HH:MM:SS.fff` as nanoseconds since midnight.
pub(super) fn read_time(text: &str) -> Option<i128> {
    let (clock, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let mut parts = clock.splitn(3, ':').map(|part| digits(part, 2));
    let hour = parts.next()??;
    let minute = parts.next()??;
    let second = parts.next().unwrap_or_else(|| (clock == text).then_some(0))?;
    let nanos = digits(fraction, 9)? * 10_i128.pow(9 - fraction.len() as u32);
    (hour < 24 && minute < 60 && second < 60).then_some(((hour * 60 + minute) * 60 + second) * NANOS_PER_SECOND + nanos)
}

/// Reads a date and a time as nanoseconds since 1970. The text has `Z` or an offset exactly if it `is_zoned`.
pub(super) fn read_date_time(text: &str, is_zoned: bool) -> Option<i128> {
    let (day, time) = text.split_once(['T', 't', ' '])?;
    let (time, zone) = time.split_at(time.find(['Z', 'z', '+', '-']).unwrap_or(time.len()));
    let offset = match zone.split_at_checked(1) {
        None => Some(0).filter(|_| !is_zoned),
        Some(_) if !is_zoned => None,
        Some(("Z" | "z", rest)) => Some(0).filter(|_| rest.is_empty()),
        Some((sign, rest)) => {
            let (hours, minutes) = rest.split_at_checked(2)?;
            let offset = read_time(&format!("{hours}:{:0>2}", minutes.trim_start_matches(':')))?;
            Some(if sign == "-" { -offset } else { offset })
        }
    };
    Some(read_date(day)? * NANOS_PER_DAY + read_time(time)? - offset?)
}

/// Multiplies a number by `factor` and adds `carry`. Its digits have the given base, and the lowest comes first.
fn multiply_add(number: &mut Vec<u64>, base: u64, factor: u64, mut carry: u64) {
    for digit in number.iter_mut() {
        carry += *digit * factor;
        *digit = carry % base;
        carry /= base;
    }
    while carry > 0 {
        number.push(carry % base);
        carry /= base;
    }
}

/// Converts a big-endian integer in two's complement, divided by `10^scale`.
pub(super) fn decimal(unscaled: &[u8], scale: i64) -> Result<String, SchemaError> {
    DECIMAL_BYTES.check(unscaled.len())?;
    let negative = unscaled.first().is_some_and(|byte| byte & 0x80 != 0);
    // For a negative number, magnitude = !bytes + 1.
    let mut limbs = vec![0];
    let bytes = unscaled.iter().map(|&byte| (256, if negative { !byte } else { byte }));
    for (factor, addend) in bytes.chain(negative.then_some((1, 1))) {
        multiply_add(&mut limbs, 1_000_000_000, factor, addend.into());
    }
    let padded: String = limbs.iter().rev().map(|limb| format!("{limb:09}")).collect();
    let digits = padded.trim_start_matches('0');
    let sign = if negative { "-" } else { "" };
    Ok(match usize::try_from(scale) {
        Ok(0) => format!("{sign}{digits:0>1}"),
        Ok(scale @ ..=MAX_PLAIN_SCALE) => {
            let padded = format!("{digits:0>width$}", width = scale + 1);
            let (whole, fraction) = padded.split_at(padded.len() - scale);
            format!("{sign}{whole}.{fraction}")
        }
        _ => format!("{sign}{digits:0>1}e{}", -i128::from(scale)),
    })
}

/// A decimal that was read from text.
pub(super) struct Decimal {
    /// The shortest big-endian integer in two's complement.
    pub(super) unscaled: Vec<u8>,
    pub(super) scale: i64,
    pub(super) precision: usize,
}

/// Reads a decimal without rounding, at the given scale or else at that of the text, and with at `most` so many digits.
pub(super) fn read_decimal(text: &str, scale: Option<i64>, most: i64) -> Result<Decimal, SchemaError> {
    let malformed = || SchemaError::field(format!("expected a decimal number, found {text:?}"));
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let magnitude = number.strip_prefix(['+', '-']).unwrap_or(number);
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let all = [whole, fraction].concat();
    if all.is_empty() || !all.bytes().all(|digit| digit.is_ascii_digit()) {
        return Err(malformed());
    }
    let own = fraction.len() as i64 - i64::from(exponent.parse::<i32>().map_err(|_| malformed())?);
    let scale = scale.unwrap_or(own);
    let all = all.trim_start_matches('0');
    let length = if all.is_empty() { 0 } else { (all.len() as i64).saturating_add(scale.saturating_sub(own)) };
    let precision = usize::try_from(length).unwrap_or(0);
    if precision < all.trim_end_matches('0').len() {
        return Err(SchemaError::field(format!("{text} has more than {scale} digits after the point")));
    }
    if length > most {
        return Err(SchemaError::field(format!(
            "{text} has more than {} digits before the point",
            most.saturating_sub(scale)
        )));
    }
    DECIMAL_DIGITS.check(precision)?;
    let digits = all.bytes().chain(std::iter::repeat(b'0')).take(precision).collect::<Vec<_>>();
    let mut bytes = vec![0];
    for chunk in digits.chunks(16) {
        let number = chunk.iter().fold(0, |number, digit| 10 * number + u64::from(digit - b'0'));
        multiply_add(&mut bytes, 256, 10_u64.pow(chunk.len() as u32), number);
    }
    bytes.push(0);
    if number.starts_with('-') && precision > 0 {
        bytes.iter_mut().for_each(|byte| *byte ^= 0xff);
        multiply_add(&mut bytes, 256, 1, 1);
    }
    while let [.., 0..=0x7f, 0] | [.., 0x80..=0xff, 0xff] = bytes[..] {
        bytes.pop();
    }
    Ok(Decimal { unscaled: bytes.iter().rev().map(|byte| *byte as u8).collect(), scale, precision: precision.max(1) })
}
