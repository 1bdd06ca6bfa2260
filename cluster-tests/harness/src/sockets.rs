//! Lists the sockets of a process.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

/// Returns the local addresses of a process's UDP sockets.
pub fn udp_sockets(pid: u32) -> io::Result<Vec<SocketAddr>> {
    let mut files = Vec::new();
    for descriptor in fs::read_dir(format!("/proc/{pid}/fd"))? {
        match fs::read_link(descriptor?.path()) {
            // It has been closed meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            file => files.push(file?),
        }
    }
    let parse = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let (ip, port) = columns.get(1)?.split_once(':')?;
        let address = SocketAddr::new(parse_ip(ip)?, u16::from_str_radix(port, 16).ok()?);
        files.contains(&format!("socket:[{}]", columns.get(9)?).into()).then_some(address)
    };
    let mut table = fs::read_to_string(format!("/proc/{pid}/net/udp"))?;
    // A kernel without IPv6 lacks this table.
    table += &fs::read_to_string(format!("/proc/{pid}/net/udp6")).unwrap_or_default();
    Ok(table.lines().filter_map(parse).collect())
}

/// The kernel prints an address as words of 32 bits, each in the host's byte order.
fn parse_ip(hex: &str) -> Option<IpAddr> {
    let word = |at| Some(u32::from_str_radix(hex.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let octets = (0..hex.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let v4 = <[u8; 4]>::try_from(octets.as_slice()).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets.as_slice()).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_the_sockets_of_a_process() {
        let socket = std::net::UdpSocket::bind("127.0.0.2:0").unwrap();
        let address = socket.local_addr().unwrap();
        assert!(udp_sockets(std::process::id()).unwrap().contains(&address));
        drop(socket);
        assert!(!udp_sockets(std::process::id()).unwrap().contains(&address));
        assert_eq!(udp_sockets(0).unwrap_err().kind(), ErrorKind::NotFound);
    }

    #[test]
    fn reads_an_ipv6_address() {
        let last = u32::from_ne_bytes([0, 0, 0, 1]);
        assert_eq!(parse_ip(&format!("{last:032X}")), "::1".parse().ok());
    }
}
