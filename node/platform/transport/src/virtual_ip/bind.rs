//! The `bind` method: the address is already available on every node's host, so binding the socket
//! is enough. Use it for loopback addresses and for addresses that are routed to all nodes.

use std::net::IpAddr;

use async_trait::async_trait;

use super::{AddressMover, MoveError};

/// An [`AddressMover`] that does nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bind;

#[async_trait]
impl AddressMover for Bind {
    async fn acquire(&self, _addr: IpAddr) -> Result<(), MoveError> {
        Ok(())
    }

    async fn release(&self, _addr: IpAddr) -> Result<(), MoveError> {
        Ok(())
    }
}
