//! Gives each broker its id and its own settings, so that a suite can keep the ids and ports of its Compose file.

use std::collections::BTreeMap;

use millrace_metadata::config::{ADVERTISED_LISTENERS, BROKER_ID, LISTENERS, NODE_ID};
use millrace_server::error::StartError;

/// One broker, with the user's settings for it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) id: i32,
    pub(super) settings: Vec<(String, String)>,
}

/// Returns the places of `count` brokers. An id or a port in `settings` is that of the first broker, and the others get
/// the following ones. A key with the prefix `ID:` is for that broker alone.
pub(super) fn places(count: u8, settings: &[(String, String)]) -> Result<Vec<Place>, StartError> {
    let is_id = |key: &str| [NODE_ID.name, BROKER_ID.name].iter().any(|name| name.eq_ignore_ascii_case(key));
    let first = match settings.iter().rfind(|(key, _)| is_id(key)) {
        Some((key, value)) => {
            value.parse::<i32>().ok().filter(|id| (0..i32::MAX - 2).contains(id)).ok_or_else(|| {
                StartError::Contradiction(format!("`{key}` is {value}: give the id of the first broker, from 0 on"))
            })?
        }
        None => 1,
    };
    let mut places: Vec<Place> = (first..).take(count.into()).map(|id| Place { id, settings: Vec::new() }).collect();
    let (own, shared): (Vec<_>, Vec<_>) =
        settings.iter().filter(|(key, _)| !is_id(key)).partition(|it| it.0.contains(':'));
    for (key, value) in shared {
        for (place, step) in places.iter_mut().zip(0..) {
            place.settings.push((key.clone(), if has_ports(key) { shifted(value, step) } else { value.clone() }));
        }
    }
    for (key, value) in own {
        let (id, key) = key.split_once(':').unwrap_or_default();
        let place = places.iter_mut().find(|place| place.id.to_string() == id && !is_id(key)).ok_or_else(|| {
            let last = first + i32::from(count) - 1;
            StartError::Contradiction(format!(
                "cannot set {id}:{key}: the ids are {first} to {last}, and node.id sets the first"
            ))
        })?;
        place.settings.retain(|(other, _)| !other.eq_ignore_ascii_case(key));
        place.settings.push((key.to_owned(), value.clone()));
    }
    check_ports(&places)?;
    Ok(places)
}

fn has_ports(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    key == LISTENERS.name || key == ADVERTISED_LISTENERS.name || key.ends_with(".listener")
}

/// Splits an address before its port, unless that asks for any free one.
fn split_port(address: &str) -> Option<(&str, u32)> {
    let address = address.trim().trim_end_matches('/');
    let rest = address.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let port = address[rest.len()..].parse::<u16>().ok()?;
    (port > 0 && (rest.is_empty() || rest.ends_with(':'))).then_some((rest, port.into()))
}

fn shifted(addresses: &str, step: u32) -> String {
    let shift =
        |one: &str| split_port(one).map_or_else(|| one.to_owned(), |(rest, port)| format!("{rest}{}", port + step));
    addresses.split(',').map(shift).collect::<Vec<_>>().join(",")
}

/// "Address already in use" would send the user to look for another program.
fn check_ports(places: &[Place]) -> Result<(), StartError> {
    let mut owners = BTreeMap::new();
    for Place { id, settings } in places {
        let bound =
            settings.iter().filter(|(key, _)| has_ports(key) && !key.to_ascii_lowercase().contains("advertised"));
        for (_, port) in bound.flat_map(|(_, value)| value.split(',')).filter_map(split_port) {
            if let Some(other) = owners.insert(port, id).filter(|other| *other != id) {
                return Err(StartError::Contradiction(format!(
                    "the brokers {other} and {id} would both get port {port}, since each takes the ports after those \
                     of the one before. Give a broker its own, as in --set {id}:listeners=127.0.0.1:29092"
                )));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three(line: &str) -> Result<Vec<String>, String> {
        let pairs = line.split(' ').filter_map(|one| one.split_once('='));
        let settings: Vec<_> = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let shown = |place: Place| {
            format!("{} {}", place.id, Vec::from_iter(place.settings.into_iter().map(|it| it.1)).join(" "))
        };
        Ok(places(3, &settings).map_err(|error| error.to_string())?.into_iter().map(shown).collect())
    }

    #[test]
    fn further_brokers_take_the_following_ids_and_ports_unless_they_have_their_own() {
        assert_eq!(three("node.id=0 listeners=A://h:92,B://h:0 x=1").unwrap()[2], "2 A://h:94,B://h:0 1");
        assert_eq!(three("102:listeners=:7 broker.id=101 listeners=:1").unwrap(), ["101 :1", "102 :7", "103 :3"]);
        for (line, cause) in [("listeners=A://:1,B://:2", "2:listeners"), ("4:x=1", "1 to 3"), ("node.id=x", "from 0")]
        {
            assert!(three(line).unwrap_err().contains(cause), "{line}");
        }
    }
}
