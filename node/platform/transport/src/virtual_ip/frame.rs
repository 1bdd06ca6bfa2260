//! Builds the Ethernet frames that announce a virtual IP. Performs no I/O.
//!
//! IPv4 uses gratuitous ARP (RFC 5227 section 3; RFC 826). It is sent both as a request and as a
//! reply, because some hosts honor only one form. IPv6 uses an unsolicited neighbor advertisement
//! with the override flag (RFC 4861 section 7.2.6).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::Claim;

pub(crate) type MacAddress = [u8; 6];

/// Returns the complete Ethernet frames that announce that `addr` is at `mac`.
pub(crate) fn announcements(mac: MacAddress, addr: IpAddr) -> Vec<Vec<u8>> {
    match addr {
        IpAddr::V4(addr) => vec![arp(ARP_REQUEST, mac, addr), arp(ARP_REPLY, mac, addr)],
        IpAddr::V6(addr) => vec![neighbor_advertisement(mac, addr)],
    }
}

/// Returns an ARP probe for `addr`, which does not update any ARP cache (RFC 5227 section 2.1.1).
pub(crate) fn arp_probe(mac: MacAddress, addr: Ipv4Addr) -> Vec<u8> {
    arp_from(Ipv4Addr::UNSPECIFIED, ARP_REQUEST, mac, addr)
}

/// Returns a frame to which a host that has `addr` responds. For IPv6 it is the solicitation of
/// duplicate address detection, whose response also updates all neighbors (RFC 4861 section 7.2.4).
pub(crate) fn probe(mac: MacAddress, addr: IpAddr) -> Vec<u8> {
    let addr = match addr {
        IpAddr::V4(addr) => return arp_probe(mac, addr),
        IpAddr::V6(addr) => addr,
    };
    let mut icmp = vec![ICMP6_NEIGHBOR_SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
    icmp.extend_from_slice(&addr.octets());
    let group = Ipv6Addr::from_bits(SOLICITED_NODES.to_bits() | (addr.to_bits() & 0xff_ffff));
    icmp6(mac, Ipv6Addr::UNSPECIFIED, group, icmp)
}

/// Returns what an ARP packet or a neighbor advertisement claims, and the sender's MAC address.
pub(crate) fn parse_claim(frame: &[u8]) -> Option<(Claim, MacAddress)> {
    fn field<const N: usize>(frame: &[u8], at: usize) -> Option<[u8; N]> {
        frame.get(at..)?.first_chunk().copied()
    }
    let packet = frame.get(ETHERNET_HEADER..)?;
    let claim = match u16::from_be_bytes(field(frame, 12)?) {
        ETHERTYPE_ARP => match field::<4>(packet, 14)? {
            [0, 0, 0, 0] => Claim::Probes(field::<4>(packet, 24)?.into()),
            sender => Claim::Holds(sender.into()),
        },
        ETHERTYPE_IPV6
            if field(packet, 6)? == [NEXT_HEADER_ICMP6, HOP_LIMIT]
                && field(packet, 40)? == [ICMP6_NEIGHBOR_ADVERTISEMENT] =>
        {
            Claim::Holds(field::<16>(packet, 48)?.into())
        }
        _ => return None,
    };
    Some((claim, field(frame, 6)?))
}

/// Returns the sender's IP and MAC addresses, or `None` if `frame` is not an ARP reply.
pub(crate) fn parse_arp_reply(frame: &[u8]) -> Option<(Ipv4Addr, MacAddress)> {
    let is = |at: usize, value: u16| frame.get(at..at + 2) == Some(&value.to_be_bytes());
    if !is(12, ETHERTYPE_ARP) || !is(ETHERNET_HEADER + 6, ARP_REPLY) {
        return None;
    }
    let mac: MacAddress = frame.get(ETHERNET_HEADER + 8..)?.first_chunk().copied()?;
    let addr: [u8; 4] = frame.get(ETHERNET_HEADER + 14..)?.first_chunk().copied()?;
    Some((addr.into(), mac))
}

fn arp(operation: u16, mac: MacAddress, addr: Ipv4Addr) -> Vec<u8> {
    arp_from(addr, operation, mac, addr)
}

fn arp_from(sender: Ipv4Addr, operation: u16, mac: MacAddress, addr: Ipv4Addr) -> Vec<u8> {
    // The target hardware address is zero in a request, and the sender's own in a gratuitous reply.
    let target = if operation == ARP_REQUEST { [0; 6] } else { mac };
    let mut frame = ethernet(BROADCAST, mac, ETHERTYPE_ARP);
    frame.extend_from_slice(&[0, 1]); // hardware type: Ethernet
    frame.extend_from_slice(&ETHERTYPE_IPV4.to_be_bytes());
    frame.extend_from_slice(&[6, 4]); // lengths of hardware and protocol addresses
    frame.extend_from_slice(&operation.to_be_bytes());
    frame.extend_from_slice(&mac);
    frame.extend_from_slice(&sender.octets());
    frame.extend_from_slice(&target);
    frame.extend_from_slice(&addr.octets());
    // The minimum Ethernet payload is 46 bytes, and virtual devices do not add padding.
    frame.resize(ETHERNET_HEADER + ETHERNET_MIN_PAYLOAD, 0);
    frame
}

fn neighbor_advertisement(mac: MacAddress, addr: Ipv6Addr) -> Vec<u8> {
    let mut icmp = vec![ICMP6_NEIGHBOR_ADVERTISEMENT, 0, 0, 0, NA_OVERRIDE, 0, 0, 0];
    icmp.extend_from_slice(&addr.octets());
    icmp.extend_from_slice(&[2, 1]); // option: target link-layer address, 8 bytes
    icmp.extend_from_slice(&mac);
    icmp6(mac, addr, ALL_NODES, icmp)
}

/// Returns the frame that carries an ICMPv6 message to a multicast group (RFC 2464 section 7).
fn icmp6(mac: MacAddress, from: Ipv6Addr, group: Ipv6Addr, mut icmp: Vec<u8>) -> Vec<u8> {
    let sum = icmp6_checksum(from, group, &icmp);
    icmp.splice(2..4, sum.to_be_bytes());

    let [.., a, b, c, d] = group.octets();
    let mut frame = ethernet([0x33, 0x33, a, b, c, d], mac, ETHERTYPE_IPV6);
    frame.extend_from_slice(&[0x60, 0, 0, 0]);
    frame.extend_from_slice(&u16::try_from(icmp.len()).unwrap_or(0).to_be_bytes());
    frame.extend_from_slice(&[NEXT_HEADER_ICMP6, HOP_LIMIT]);
    frame.extend_from_slice(&from.octets());
    frame.extend_from_slice(&group.octets());
    frame.extend_from_slice(&icmp);
    frame
}

fn ethernet(to: MacAddress, from: MacAddress, ethertype: u16) -> Vec<u8> {
    let mut frame = Vec::with_capacity(96);
    frame.extend_from_slice(&to);
    frame.extend_from_slice(&from);
    frame.extend_from_slice(&ethertype.to_be_bytes());
    frame
}

/// Computes the checksum of RFC 4443 section 2.3, using the pseudo-header of RFC 8200 section 8.1.
fn icmp6_checksum(from: Ipv6Addr, to: Ipv6Addr, icmp: &[u8]) -> u16 {
    let mut bytes = Vec::with_capacity(40 + icmp.len());
    bytes.extend_from_slice(&from.octets());
    bytes.extend_from_slice(&to.octets());
    bytes.extend_from_slice(&u32::try_from(icmp.len()).unwrap_or(0).to_be_bytes());
    bytes.extend_from_slice(&[0, 0, 0, NEXT_HEADER_ICMP6]);
    bytes.extend_from_slice(icmp);
    let mut sum = bytes.chunks(2).fold(0u32, |sum, pair| {
        let high = pair.first().copied().unwrap_or(0);
        let low = pair.get(1).copied().unwrap_or(0);
        sum + u32::from(u16::from_be_bytes([high, low]))
    });
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(0)
}

const ETHERNET_HEADER: usize = 14;
const ETHERNET_MIN_PAYLOAD: usize = 46;
const ETHERTYPE_IPV4: u16 = 0x0800;
pub(crate) const ETHERTYPE_ARP: u16 = 0x0806;
pub(crate) const ETHERTYPE_IPV6: u16 = 0x86dd;
const BROADCAST: MacAddress = [0xff; 6];
const ARP_REQUEST: u16 = 1;
const ARP_REPLY: u16 = 2;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const SOLICITED_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);
const ICMP6_NEIGHBOR_SOLICITATION: u8 = 135;
pub(crate) const ICMP6_NEIGHBOR_ADVERTISEMENT: u8 = 136;
const NA_OVERRIDE: u8 = 0x20;
pub(crate) const NEXT_HEADER_ICMP6: u8 = 58;
/// Receivers discard neighbor discovery packets with any other hop limit (RFC 4861 section 7.1.2).
const HOP_LIMIT: u8 = 255;

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: MacAddress = [0x02, 0, 0x5e, 0x10, 0x20, 0x30];

    #[test]
    fn gratuitous_arp_is_a_request_and_a_reply() {
        let frames = announcements(MAC, IpAddr::from([192, 0, 2, 7]));
        let padding = "00".repeat(18);
        let ethernet = "ffffffffffff02005e1020300806";
        let expected = [
            format!("{ethernet}000108000604000102005e102030c0000207000000000000c0000207{padding}"),
            format!("{ethernet}000108000604000202005e102030c000020702005e102030c0000207{padding}"),
        ];
        assert_eq!(frames.iter().map(hex::encode).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn an_arp_probe_has_no_sender_ip_and_only_replies_are_parsed() {
        let addr = Ipv4Addr::new(192, 0, 2, 7);
        let probe = arp_probe(MAC, addr);
        assert_eq!(hex::encode(&probe[28..42]), "00000000000000000000c0000207");
        assert_eq!(parse_arp_reply(&probe), None);
        assert_eq!(parse_arp_reply(&arp(ARP_REPLY, MAC, addr)), Some((addr, MAC)));
        assert_eq!(parse_arp_reply(&arp(ARP_REPLY, MAC, addr)[..30]), None);
    }

    #[test]
    fn announcements_are_claims_and_probes_are_not() {
        let v4 = IpAddr::from([192, 0, 2, 7]);
        let v6 = "2001:db8::7".parse().unwrap();
        for addr in [v4, v6] {
            for frame in announcements(MAC, addr) {
                assert_eq!(parse_claim(&frame), Some((Claim::Holds(addr), MAC)));
                assert_eq!(parse_claim(&frame[..30]), None);
            }
        }
        assert_eq!(parse_claim(&probe(MAC, v4)), Some((Claim::Probes(v4), MAC)));
        assert_eq!(parse_claim(&probe(MAC, v6)), None);
    }

    #[test]
    fn a_neighbor_advertisement_has_the_override_flag_and_a_valid_checksum() {
        let addr: Ipv6Addr = "2001:db8::7".parse().unwrap();
        let frames = announcements(MAC, IpAddr::from(addr));
        let [frame] = frames.as_slice() else { panic!("one frame") };
        assert_eq!(
            hex::encode(&frame[..54]),
            "33330000000102005e10203086dd6000000000203aff\
             20010db8000000000000000000000007ff020000000000000000000000000001"
        );
        let icmp = &frame[54..];
        assert_eq!(hex::encode(&icmp[..2]), "8800");
        assert_eq!(
            hex::encode(&icmp[4..]),
            "2000000020010db8000000000000000000000007020102005e102030"
        );
        // The checksum over a message that already contains a valid checksum is 0.
        assert_eq!(icmp6_checksum(addr, ALL_NODES, icmp), 0);
    }

    #[test]
    fn fuzzed_frames_cause_no_panic() {
        let addresses: [IpAddr; 2] = [[192, 0, 2, 7].into(), "2001:db8::7".parse().unwrap()];
        let frames = addresses.map(|addr| announcements(MAC, addr)).concat();
        holdline_fuzz::bytes(&frames, 2_000, |frame| {
            parse_arp_reply(frame).is_some() | parse_claim(frame).is_some()
        });
    }
}
