//! The network layer: UDP sockets, connections, DNS and virtual IPs.
//!
//! [`Sockets`] (UDP) and [`Streams`] (TCP, TLS, WebSocket) bind and unbind addresses at run time,
//! because addresses move with slot ownership. [`Ports`] combines the two. [`virtual_ip`] adds
//! addresses to this host, and [`dns`] resolves host names.
//!
//! This crate frames SIP messages but does not parse them. It knows nothing about slots or
//! ownership: the caller specifies which addresses to hold.
//!
//! Invariant: no input from the network can block the node, grow a queue without bound or cause a
//! panic. Every message that is dropped is counted.

mod counters;
mod datagram;
pub mod dns;
mod file;
mod host_routes;
mod icmp;
mod kernel_queue;
mod options;
mod ports;
mod quota;
mod receive;
mod receive_many;
mod send_many;
mod sockets;
mod stream;
pub mod virtual_ip;
mod wire;

pub use datagram::Datagram;
pub use file::open_regular;
pub use kernel_queue::KernelQueues;
pub use options::SocketOptions;
pub use ports::{ListenerTransports, Ports};
pub use quota::{
    ConnectionPermit, ConnectionQuota, QuotaOptions, QuotaStream, Refusals, TrustedSources,
};
pub use sockets::{BindError, SendOutcome, Sockets};
pub use stream::{
    CertificateInfo, ClientCertificates, IsRevoked, KnownPeers, Packet, StreamEvents,
    StreamOptions, StreamOutcome, Streams, Tls, TlsError, TlsFiles, TlsIdentity, TlsPeer,
    UnsentMessage, read_authorities,
};
pub use wire::Wire;
