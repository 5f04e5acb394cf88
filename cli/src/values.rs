//! Reads values that several commands share: rates and names.

use millrace_metadata::config::broker_key;

/// Reads bytes per second, with the units of the configuration file and an optional `/s`.
pub(super) fn bytes_per_second(text: &str) -> Result<u64, &'static str> {
    let size = text.trim().strip_suffix("/s").unwrap_or(text);
    // `Mb/s` usually means bits, and would be read as eight times as much.
    let is_bits = size.ends_with('b') && size.contains(char::is_uppercase);
    let plain = broker_key("replica.catch.up.bytes.per.second").and_then(|key| key.plain(size).ok());
    let rate = plain.and_then(|plain| plain.parse().ok()).filter(|rate| *rate > 0 && !is_bits);
    rate.ok_or("write at least one byte per second, such as 500kB/s, 50MB/s (1000 x 1000) or 1GiB/s; bits are no unit")
}

/// Reads the name of a user, with or without the `User:` that ACLs have before it.
pub(super) fn user_name(text: &str) -> Result<String, &'static str> {
    let name =
        text.split_once(':').filter(|(kind, _)| kind.eq_ignore_ascii_case("User")).map_or(text, |(_, name)| name);
    if name.is_empty() || name.trim() != name {
        return Err("a name must not be empty, or begin or end with a space");
    }
    Ok(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_read_as_people_write_it() {
        let good = [("1000", 1_000), ("50MB/s", 50_000_000), ("1.5 MiB/s", 1_572_864), ("2g", 2_000_000_000)];
        for (text, expected) in good {
            assert_eq!(bytes_per_second(text), Ok(expected), "{text}");
        }
        for text in ["", "/s", "0", "0MB", "-1", "fast", "100Mb/s", "100Mbit/s", "100Mbps", "1,5MB", "1MB/h", "99EB"] {
            assert!(bytes_per_second(text).is_err(), "{text}");
        }
    }
}
