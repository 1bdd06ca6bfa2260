//! Checks at startup that no other application uses the node's SIP addresses.
//!
//! Another node on the same host may legitimately hold the address when addresses fail over by
//! binding alone. Holdline's sockets set `SO_REUSEADDR` and those of other applications do not,
//! which distinguishes the two cases. Addresses managed by netlink or a command are not checked,
//! because they are not on this host yet.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};

use holdline_transport::{BindError, SocketOptions, Sockets};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::NodeError;

/// Fails if one of the addresses can never be bound on this host.
pub(crate) fn check(addresses: &[SocketAddr]) -> Result<(), NodeError> {
    for address in addresses {
        match UdpSocket::bind(address) {
            Ok(_free) => {}
            Err(error) if error.kind() == ErrorKind::AddrInUse => check_shared(*address)?,
            Err(source) => return Err(NodeError::Sip { address: *address, source }),
        }
    }
    Ok(())
}

/// Checks that the current holder shares the address. A datagram that arrives during the check is
/// lost, and its sender retransmits it.
fn check_shared(address: SocketAddr) -> Result<(), NodeError> {
    let stop = CancellationToken::new();
    let (sockets, _datagrams) = Sockets::new(SocketOptions::default(), TaskTracker::new(), stop);
    match sockets.bind(address) {
        Ok(_) => {
            sockets.unbind(address);
            Ok(())
        }
        Err(BindError::Io { addr, source }) => Err(NodeError::Sip { address: addr, source }),
        // Neither can happen: the configuration rejects wildcard addresses, and nothing is
        // stopping.
        Err(BindError::Wildcard { .. } | BindError::Stopping { .. }) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_held_by_another_application_is_rejected_and_named() {
        let foreign = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = foreign.local_addr().unwrap();
        let text = check(&[address]).unwrap_err().to_string();
        assert!(text.contains(&address.to_string()), "{text}");
        drop(foreign);
        assert!(check(&[address]).is_ok());
    }

    #[tokio::test]
    async fn another_node_may_hold_the_address() {
        let stop = CancellationToken::new();
        let (sockets, _datagrams) =
            Sockets::new(SocketOptions::default(), TaskTracker::new(), stop.clone());
        let address = sockets.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        assert!(check(&[address]).is_ok());
        assert!(sockets.is_bound(address));
        stop.cancel();
    }
}
