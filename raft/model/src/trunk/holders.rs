//! Which host name had an address first, for the addresses that the host names of several tenants have. Every
//! node observes that order, and this record keeps it when nodes restart.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{Keyed, Keyspace};

/// The host name that keeps each contested address. There are at most [`Self::MAX`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressHolders(pub BTreeMap<IpAddr, String>);

impl Keyed for AddressHolders {
    const KEYSPACE: Keyspace = Keyspace::AddressHolders;
}

impl AddressHolders {
    pub const MAX: usize = 1_024;
}
