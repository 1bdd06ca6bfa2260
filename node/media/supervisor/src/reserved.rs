//! Lists the addresses that the relay must keep media away from.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use holdline_model::NodeRecord;
use holdline_relay::protocol::Reserved;
use holdline_routing::{Names, Trunk, TrunkAddress, TrunkRole};
use holdline_runtime::peer_index::advertised_address;

/// Returns the sockets and hosts of all members, and the SIP sockets of the document's `trunks`. `ports`
/// are those of the relay, and `advertised` its addresses as the trunks of rows know them.
///
/// The sockets of those trunks are too many to list. The relay's other rules keep SIP away from them.
pub(crate) fn reserved(
    nodes: &[NodeRecord],
    trunks: &[Trunk],
    advertised: impl IntoIterator<Item = IpAddr>,
    names: &dyn Names,
    ports: &RangeInclusive<u16>,
) -> Reserved {
    let mut sockets = BTreeSet::new();
    let mut relays = BTreeSet::from_iter(advertised);
    for node in nodes.iter().filter(|node| node.removed.is_none()) {
        let listeners = node.listeners.iter();
        let listeners = listeners.flat_map(|listener| [Some(listener.addr), listener.advertised]);
        for address in listeners.flatten().chain(node.sip.iter().copied()) {
            sockets.insert(address);
            relays.insert(address.ip());
        }
        sockets.extend(node.rpc.socket());
        sockets.extend([node.gossip, node.admin]);
    }
    let hosts: BTreeSet<_> = sockets.iter().map(|address| address.ip()).collect();
    for trunk in trunks {
        if let TrunkAddress::Socket(address) = trunk.address {
            sockets.insert(address);
        }
        // A customer's DNS records could name the media ports of another's calls, and silence them.
        if trunk.role == TrunkRole::Carrier || trunk.host_name().is_none() {
            sockets.extend(trunk.servers(names).into_iter().map(|server| server.address));
        }
        sockets.extend(trunk.policy.source_ports.iter().copied());
        relays.extend(advertised_address(&trunk.policy.local));
    }
    Reserved {
        sockets: sockets.into_iter().collect(),
        hosts: hosts.into_iter().collect(),
        relays: relays.into_iter().map(|host| (host, ports.clone())).collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use holdline_model::Transport;
    use holdline_routing::{NoNames, TrunkPolicy, TrunkProxy};

    use super::*;

    #[test]
    fn every_sip_socket_of_a_trunk_is_reserved() {
        let at = |port| SocketAddr::from(([198, 51, 100, 1], port));
        let mut policy = TrunkPolicy { source_ports: vec![at(5_082)], ..TrunkPolicy::default() };
        policy.local.advertise = Some("203.0.113.1:5070".into());
        let trunk = Trunk {
            name: "carrier".into(),
            tenant: "default".into(),
            role: TrunkRole::Carrier,
            address: at(5_080).into(),
            transport: Transport::Udp,
            proxy: Some(TrunkProxy { address: at(5_081).into(), transport: Transport::Udp }),
            sources: Vec::new(),
            policy,
        };
        let expected = Reserved {
            sockets: vec![at(5_080), at(5_081), at(5_082)],
            hosts: Vec::new(),
            relays: vec![([203, 0, 113, 1].into(), 20_000..=20_099)],
        };
        assert_eq!(reserved(&[], &[trunk], [], &NoNames, &(20_000..=20_099)), expected);
    }
}
