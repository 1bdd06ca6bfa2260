//! The `netlink` method: adds the address to a local interface and announces it. Without the
//! announcement, neighbors would keep sending to the failed node's MAC address until their caches
//! expire, which takes tens of seconds.
//!
//! Requires `CAP_NET_ADMIN` and `CAP_NET_RAW`. By default the address has a full-length prefix, so
//! it adds no subnet route. IPv6 duplicate address detection is disabled for it: the replicated
//! slot table already determines the owner, and the one-second delay would lose calls.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use nix::errno::Errno;
use nix::sys::socket::LinkAddr;
use rtnetlink::packet_route::address::AddressFlags;
use rtnetlink::{AddressMessageBuilder, Handle, new_connection};

use super::announce::{announce, interface, solicit};
use super::{AddressMover, Claim, MoveError, Renewal, claims, conflict};
use crate::host_routes::other_interface;

/// Options of [`Netlink`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetlinkOptions {
    /// The interface, such as `eth0`.
    pub interface: String,
    /// The prefix length in bits, or `None` for a host address (32 or 128).
    pub prefix: Option<u8>,
    /// The delays, measured from the first announcement, after which it is repeated. A frame can be
    /// lost, and a switch may not have learned the new port yet.
    pub announce_again_after: Vec<Duration>,
    /// The time after which the kernel removes an address that is not renewed, rounded down to
    /// whole seconds. This cleans up after a killed process.
    pub lifetime: Duration,
}

impl NetlinkOptions {
    /// Returns the default options for `interface`.
    #[must_use]
    pub fn new(interface: impl Into<String>) -> Self {
        let again = [20, 100, 500, 2_000, 5_000].map(Duration::from_millis);
        Self {
            interface: interface.into(),
            prefix: None,
            announce_again_after: again.to_vec(),
            lifetime: Duration::from_secs(5),
        }
    }
}

/// An [`AddressMover`] that adds addresses to a network interface.
#[derive(Clone, Debug)]
pub struct Netlink {
    options: NetlinkOptions,
}

impl Netlink {
    /// Creates a mover for the interface in `options`. The interface is looked up on each use, so
    /// it need not exist yet.
    #[must_use]
    pub const fn new(options: NetlinkOptions) -> Self {
        Self { options }
    }

    /// Returns the interface for an address, which is the configured one unless the host is multi-homed.
    fn interface_for(&self, addr: IpAddr) -> String {
        let configured = &self.options.interface;
        other_interface(configured, addr).unwrap_or_else(|| configured.clone())
    }

    fn link(&self, addr: IpAddr) -> Result<LinkAddr, MoveError> {
        let name = self.interface_for(addr);
        match interface(&name) {
            Ok(Some((link, _))) => Ok(link),
            Ok(None) => Err(MoveError::NoInterface { interface: name, addr }),
            Err(source) => Err(MoveError::NetlinkSocket(source)),
        }
    }

    fn index(&self, addr: IpAddr) -> Result<u32, MoveError> {
        let link = self.link(addr)?;
        u32::try_from(link.ifindex())
            .map_err(|_| MoveError::NoInterface { interface: self.interface_for(addr), addr })
    }

    fn message(&self, addr: IpAddr) -> Result<AddressMessageBuilder<IpAddr>, MoveError> {
        let index = self.index(addr)?;
        let bits = if addr.is_ipv4() { 32 } else { 128 };
        let prefix = self.options.prefix.unwrap_or(bits);
        if prefix > bits {
            return Err(MoveError::Prefix { prefix, addr });
        }
        let message = AddressMessageBuilder::<IpAddr>::new().ifindex(index).address(addr, prefix);
        Ok(if addr.is_ipv6() { message.flags(AddressFlags::NoDad) } else { message })
    }

    /// Runs one request on a temporary netlink socket. The error code `harmless` counts as success.
    async fn execute<F>(
        &self,
        action: &'static str,
        addr: IpAddr,
        harmless: Errno,
        request: F,
    ) -> Result<(), MoveError>
    where
        F: AsyncFnOnce(Handle) -> Result<(), rtnetlink::Error>,
    {
        let (connection, handle, _) = new_connection().map_err(MoveError::NetlinkSocket)?;
        let response = tokio::select! {
            response = request(handle) => response,
            _ = connection => Err(rtnetlink::Error::RequestFailed),
        };
        let source = match response {
            Ok(()) => return Ok(()),
            Err(rtnetlink::Error::NetlinkError(error)) => error.to_io(),
            Err(error) => io::Error::other(error),
        };
        if source.raw_os_error() == Some(harmless as i32) {
            return Ok(());
        }
        let interface = self.interface_for(addr);
        Err(MoveError::Netlink { action, addr, interface, source })
    }
}

#[async_trait]
impl AddressMover for Netlink {
    async fn acquire(&self, addr: IpAddr) -> Result<(), MoveError> {
        let seconds = u32::try_from(self.options.lifetime.as_secs()).unwrap_or(u32::MAX).max(1);
        let message = self.message(addr)?.lifetimes(seconds, seconds).build();
        self.execute("add", addr, Errno::EEXIST, async move |handle| {
            handle.address().replace(message).execute().await
        })
        .await
    }

    async fn release(&self, addr: IpAddr) -> Result<(), MoveError> {
        let message = match self.message(addr) {
            Ok(message) => message.build(),
            // The address disappeared with the interface.
            Err(MoveError::NoInterface { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        self.execute("remove", addr, Errno::EADDRNOTAVAIL, async move |handle| {
            handle.address().del(message).execute().await
        })
        .await
    }

    fn check(&self) -> Result<(), MoveError> {
        let interface_name = || self.options.interface.clone();
        match interface(&self.options.interface).map_err(MoveError::NetlinkSocket)? {
            Some((_, true)) => Ok(()),
            Some((_, false)) | None => Err(MoveError::NoCarrier { interface: interface_name() }),
        }
    }

    fn renewal(&self) -> Renewal {
        Renewal::Every(self.options.lifetime / 5)
    }

    async fn renew(&self, addr: IpAddr) -> Result<bool, MoveError> {
        self.acquire(addr).await?;
        let IpAddr::V4(ipv4) = addr else { return Ok(false) };
        let link = self.link(addr)?;
        conflict::probe(&link, ipv4).await.map_err(|source| {
            let interface = self.interface_for(addr);
            MoveError::Announce { addr, interface, source }
        })
    }

    fn announce(&self, addr: IpAddr) -> Result<(), MoveError> {
        if holdline_types::mutant::is("no-gratuitous-arp") {
            return Ok(());
        }
        let link = self.link(addr)?;
        announce(&link, addr).map_err(|source: io::Error| MoveError::Announce {
            addr,
            interface: self.interface_for(addr),
            source,
        })
    }

    fn announce_again_after(&self) -> &[Duration] {
        &self.options.announce_again_after
    }

    fn listen(&self) -> Option<BoxStream<'static, Claim>> {
        let failed = |error: &io::Error| {
            tracing::warn!(
                event = "virtual_ip.listen_failed", %error,
                "cannot listen for announcements; check that the process has CAP_NET_RAW"
            );
        };
        claims::listen().inspect_err(failed).ok()
    }

    fn solicit(&self, addr: IpAddr) -> Result<(), MoveError> {
        solicit(&self.link(addr)?, addr).map_err(|source| MoveError::Announce {
            addr,
            interface: self.interface_for(addr),
            source,
        })
    }
}
