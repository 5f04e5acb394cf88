//! Tells the other containers of a network from the clients of a published port, for `advertised.localhost`.

use std::net::{IpAddr, Ipv4Addr};

/// Whether `client`, which has connected to the address `own`, is another member of a directly attached IPv4 network.
pub(crate) fn is_neighbour(client: IpAddr, own: IpAddr) -> bool {
    let IpAddr::V4(address) = client.to_canonical() else { return false };
    // Rootless engines forward a published port from the container's own address. The routes are read each time, since
    // a running container can join a network; that touches no disk.
    client != own && is_on_link(address, &std::fs::read_to_string("/proc/self/net/route").unwrap_or_default())
}

fn is_on_link(client: Ipv4Addr, routes: &str) -> bool {
    let client = u32::from(client);
    let route = |line: &str| {
        let field = |at: usize| u32::from_str_radix(line.split_whitespace().nth(at)?, 16).ok().map(u32::from_be);
        Some((field(1)?, field(2)?, field(7)?))
    };
    let mut is_attached = false;
    for (network, gateway, mask) in routes.lines().filter_map(route) {
        if gateway == client {
            return false;
        }
        // The table has the gateway of at most one network. Engines give the host the first address of each.
        is_attached |= gateway == 0 && mask != 0 && (client & mask) == network && (client & !mask) != 1;
    }
    is_attached
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_containers_are_neighbours() {
        let routes = "Iface Destination Gateway Flags RefCnt Use Metric Mask\n\
                      eth0 00000000 FE0012AC 0003 0 0 0 00000000\n\
                      eth0 000012AC 00000000 0001 0 0 0 0000FFFF\n\
                      eth1 00005A0A 00000000 0001 0 0 0 00FFFFFF\n";
        for client in ["172.18.0.3", "172.18.1.1", "10.90.0.2"] {
            assert!(is_on_link(client.parse().unwrap(), routes), "{client}");
        }
        for client in ["172.18.0.254", "10.90.0.1", "192.168.65.1", "127.0.0.1"] {
            assert!(!is_on_link(client.parse().unwrap(), routes), "{client}");
        }
    }
}
