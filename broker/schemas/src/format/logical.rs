//! Readable forms of times and decimals. Each is `None` for a value outside its range.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

const NANOS_PER_SECOND: i64 = 1_000_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
/// The conversion to digits takes quadratic time. This allows about 300 digits.
const MAX_DECIMAL_BYTES: usize = 128;
/// A larger scale is written as an exponent.
const MAX_PLAIN_SCALE: usize = 100;

/// Converts a count of units since the epoch.
pub(super) fn instant(count: i64, per_second: i64) -> Option<Timestamp> {
    let nanos = count.rem_euclid(per_second) * (NANOS_PER_SECOND / per_second);
    Timestamp::new(count.div_euclid(per_second), i32::try_from(nanos).ok()?).ok()
}

pub(super) fn local(count: i64, per_second: i64) -> Option<DateTime> {
    Some(Offset::UTC.to_datetime(instant(count, per_second)?))
}

pub(super) fn date(days: i64) -> Option<String> {
    Some(local(days.checked_mul(SECONDS_PER_DAY)?, 1)?.date().to_string())
}

pub(super) fn time_of_day(count: i64, per_second: i64) -> Option<String> {
    let time = local(count, per_second)?.time();
    (0..SECONDS_PER_DAY * per_second).contains(&count).then(|| time.to_string())
}

/// Converts a big-endian integer in two's complement, divided by `10^scale`.
pub(super) fn decimal(unscaled: &[u8], scale: i64) -> Option<String> {
    if unscaled.len() > MAX_DECIMAL_BYTES {
        return None;
    }
    let negative = unscaled.first().is_some_and(|byte| byte & 0x80 != 0);
    // The digits of the magnitude, lowest first. For a negative number, magnitude = !bytes + 1.
    let mut digits = vec![0_u8];
    let bytes = unscaled.iter().map(|&byte| (256, if negative { !byte } else { byte }));
    for (factor, addend) in bytes.chain(negative.then_some((1, 1))) {
        let mut carry = u32::from(addend);
        for digit in &mut digits {
            carry += u32::from(*digit) * factor;
            *digit = (carry % 10) as u8;
            carry /= 10;
        }
        while carry > 0 {
            digits.push((carry % 10) as u8);
            carry /= 10;
        }
    }
    let digits: String = digits.iter().rev().map(|digit| char::from(b'0' + digit)).collect();
    let sign = if negative { "-" } else { "" };
    Some(match usize::try_from(scale) {
        Ok(0) => format!("{sign}{digits}"),
        Ok(scale @ ..=MAX_PLAIN_SCALE) => {
            let padded = format!("{digits:0>width$}", width = scale + 1);
            let (whole, fraction) = padded.split_at(padded.len() - scale);
            format!("{sign}{whole}.{fraction}")
        }
        _ => format!("{sign}{digits}e{}", scale.checked_neg()?),
    })
}
