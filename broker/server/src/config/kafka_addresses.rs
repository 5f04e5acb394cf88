//! Derives the addresses that Kafka's settings leave open, so that a Compose file for Kafka starts unchanged: the
//! quorum's voters become seeds, and the listeners follow from the advertised ones.

use millrace_metadata::config::{
    ADVERTISED_LISTENERS, ADVERTISED_PEER_LISTENER, BROKER_ID, BROKER_ROLE, CLUSTER_FILE, CLUSTER_JOIN,
    CLUSTER_KEY_FILE, LISTENER_SECURITY_PROTOCOL_MAP, LISTENERS, NODE_ID, PEER_LISTENER, PEER_TLS, SECURITY_DIR, list,
};

use super::kafka_variables::name_in;
use super::layers::{Origin, Setting, Values};
use crate::net::address::{ListenerAddress, host_name};

/// Lets the brokers find each other as Kafka's would. Call it while the controller's listener is still listed.
///
/// Several voters use their controller's port as the peer port. A single voter is usually alone, so that port stays
/// closed, and other brokers join it at the default peer port. A node that is only a controller becomes a witness.
pub(super) fn find_peers(values: &mut Values) {
    let is_off = text(values, PEER_LISTENER.name).eq_ignore_ascii_case("off");
    if is_off || [CLUSTER_FILE.name, CLUSTER_JOIN.name].iter().any(|key| values.location(key).is_some()) {
        return;
    }
    if let Some(Setting { location, .. }) = setting(values, "zookeeper.connect").cloned() {
        values.notice(location, "zookeeper.connect", "this broker starts alone; name other brokers in MILLRACE_JOIN");
        values.foreign.remove("zookeeper.connect");
    }
    let keys = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"];
    let Some((key, Setting { value, location, .. })) =
        keys.iter().find_map(|key| Some((*key, setting(values, key)?.clone())))
    else {
        return;
    };
    let voters: Vec<(&str, &str)> = list(&value).iter().map(|one| one.split_once('@').unwrap_or(("", one))).collect();
    let is_broker_only = text(values, "process.roles").eq_ignore_ascii_case("broker");
    let is_controller_only = text(values, "process.roles").eq_ignore_ascii_case("controller");
    let host_of =
        |names: &str| Some(host(&named(values, ADVERTISED_LISTENERS.name, names)?)).filter(|host| !host.is_empty());
    let own_host = host_of("inter.broker.listener.name");
    let mut listener = None;
    let mut advertised = own_host;
    let is_voter = is_controller_only || voters.len() > 1 && !is_broker_only;
    if let Some(own) = named(values, LISTENERS.name, "controller.listener.names").filter(|_| is_voter) {
        let id = [text(values, NODE_ID.name), text(values, BROKER_ID.name)].into_iter().find(|id| !id.is_empty());
        let listed = voters.iter().find(|(voter, _)| Some(*voter) == id).map(|(_, own)| (*own).to_owned());
        advertised = listed.or_else(|| host_of("controller.listener.names")).or(advertised);
        listener = Some(format!("{}:{}", host(&own), own.port));
        if is_controller_only {
            become_witness(values, &own.name, &location);
        }
    }
    let seeds = match voters[..] {
        [] => None,
        // The voter's roles are unknown here, and they decide its port.
        [(_, only)] => only.rsplit_once(':').filter(|_| is_broker_only).map(|(host, _)| format!("{host},{only}")),
        // Without its controller's listener, this voter would wait at a port that the others do not know.
        _ if is_voter && listener.is_none() && name_in(&location).is_none() => return,
        _ => Some(voters.iter().map(|(_, address)| *address).collect::<Vec<_>>().join(",")),
    };
    if seeds.is_some() {
        values.foreign.remove(key);
    }
    for (key, value) in
        [(CLUSTER_JOIN.name, seeds), (PEER_LISTENER.name, listener), (ADVERTISED_PEER_LISTENER.name, advertised)]
    {
        if let Some(value) = value.filter(|_| values.location(key).is_none()) {
            values.set(key, &value, location.clone(), Origin::Flag);
        }
    }
}

/// Turns a controller into a witness, which also votes and has neither records nor clients.
///
/// If its listener `name` is secured but the peer port would not be, the roles stay, and refuse the start.
fn become_witness(values: &mut Values, name: &str, location: &str) {
    let is_secured = list(text(values, LISTENER_SECURITY_PROTOCOL_MAP.name))
        .into_iter()
        .filter_map(|entry| entry.split_once(':'))
        .any(|(one, protocol)| {
            one.trim().eq_ignore_ascii_case(name) && !protocol.trim().eq_ignore_ascii_case("PLAINTEXT")
        });
    if is_secured
        && [CLUSTER_KEY_FILE.name, SECURITY_DIR.name, PEER_TLS.name].iter().all(|key| values.location(key).is_none())
    {
        return;
    }
    values.foreign.remove("process.roles");
    values.known.remove(ADVERTISED_LISTENERS.name);
    values.known.remove(LISTENERS.name);
    // Clients learn only of the brokers that have a listener with the name of theirs.
    values.set(LISTENERS.name, "WITNESS://127.0.0.1:0", location.to_owned(), Origin::Flag);
    values.set(BROKER_ROLE.name, "witness", location.to_owned(), Origin::Flag);
}

/// Completes the client listeners from an advertised list in one of Kafka's variables.
///
/// An advertised address without a host gets the machine's name. Without `listeners`, each advertised address gets a
/// listener with its port, on the host of the default listener. Bitnami's image does not do that, and keeps port 9092.
pub(super) fn complete_listeners(values: &mut Values) {
    let Some(Setting { value, location, .. }) = variable(values, ADVERTISED_LISTENERS.name) else { return };
    let value = value.replace("://:", &format!("://{}:", host_name()));
    values.set(ADVERTISED_LISTENERS.name, &value, location.clone(), Origin::Flag);
    if values.location(LISTENERS.name).is_some() || location.contains("KAFKA_CFG_") {
        return;
    }
    let default = values.defaults.get(LISTENERS.name).and_then(|all| addresses(all).next());
    let host = default.map_or_else(|| "127.0.0.1".to_owned(), |address| address.host);
    let bound = addresses(&value).map(|one| ListenerAddress { host: host.clone(), ..one }.to_string());
    let bound = bound.collect::<Vec<_>>().join(",");
    if !bound.is_empty() {
        values.set(LISTENERS.name, &bound, location, Origin::Flag);
    }
}

fn setting<'a>(values: &'a Values, key: &str) -> Option<&'a Setting> {
    values.known.get(key).or_else(|| values.foreign.get(key))
}

/// Returns the setting of `key`, if one of Kafka's variables has made it.
fn variable(values: &Values, key: &str) -> Option<Setting> {
    setting(values, key).filter(|setting| name_in(&setting.location).is_some()).cloned()
}

fn text<'a>(values: &'a Values, key: &str) -> &'a str {
    setting(values, key).map_or("", |setting| setting.value.trim())
}

/// Returns the address in the list `key` whose listener the key `names` selects.
fn named(values: &Values, key: &str, names: &str) -> Option<ListenerAddress> {
    let names = list(text(values, names));
    addresses(text(values, key)).find(|address| names.iter().any(|name| name.eq_ignore_ascii_case(&address.name)))
}

/// Skips invalid addresses, since the check of their key reports them.
fn addresses(all: &str) -> impl Iterator<Item = ListenerAddress> {
    list(all).into_iter().filter_map(|address| address.parse().ok())
}

fn host(address: &ListenerAddress) -> String {
    if address.host.contains(':') { format!("[{}]", address.host) } else { address.host.clone() }
}
