//! The names, addresses and numbers of the customers, and the files that import them.

use std::net::SocketAddr;

use holdline_cluster_tests::cluster::SIP_PORT;
use holdline_model::hash::mix;

pub(super) const PROFILE: &str = "pbx";
pub(super) const DOMAIN: &str = "users.test";
pub(super) const PASSWORD: &str = "correct horse battery";
pub(super) const NUMBERS_PER_CUSTOMER: u32 = 10;

/// The second octets at which the addresses of PBXs and of phones begin. Clusters use 16 and above.
const PBX_NETWORK: u8 = 8;
const PHONE_NETWORK: u8 = 12;

/// A tenant with a trunk and numbers. Two in five also have a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Customer(pub(super) u32);

impl Customer {
    /// Returns a customer that is scattered evenly over `tenants` as `draw` counts up.
    pub(super) fn pick(draw: u32, tenants: u32) -> Self {
        Self((mix(draw.into()) % u64::from(tenants)) as u32)
    }

    /// Returns the customers that have a user.
    pub(super) fn with_users(tenants: u32) -> impl Iterator<Item = Self> {
        (0..tenants).filter(|index| index % 5 >= 3).map(Self)
    }

    pub(super) fn tenant(self) -> String {
        format!("c{:06}", self.0)
    }

    pub(super) fn trunk(self) -> String {
        format!("pbx{:06}", self.0)
    }

    pub(super) fn user(self) -> String {
        format!("u{:06}", self.0)
    }

    /// Returns one of its numbers. They are not adjacent, so the table cannot store them as a range.
    pub(super) fn number(self, index: u32) -> String {
        format!("+4930{}{:06}", index % NUMBERS_PER_CUSTOMER, self.0)
    }

    pub(super) fn pbx(self) -> SocketAddr {
        self.address(PBX_NETWORK)
    }

    pub(super) fn phone(self) -> SocketAddr {
        self.address(PHONE_NETWORK)
    }

    fn address(self, network: u8) -> SocketAddr {
        let [high, middle, low] = [62_500, 250, 1].map(|unit| (self.0 / unit % 250) as u8);
        SocketAddr::from(([127, network + high, middle, low + 1], SIP_PORT))
    }
}

pub(super) fn tenants_file(tenants: u32) -> String {
    let lines = (0..tenants).map(Customer).map(|customer| {
        let tenant = customer.tenant();
        format!(
            "{tenant},Company {},{PROFILE},{},{}\n",
            customer.0,
            customer.trunk(),
            customer.pbx()
        )
    });
    "name,description,profile,trunk.name,trunk.address\n".to_owned() + &lines.collect::<String>()
}

pub(super) fn numbers_file(tenants: u32) -> String {
    let lines = (0..tenants).map(Customer).flat_map(|customer| {
        (0..NUMBERS_PER_CUSTOMER).map(move |index| {
            format!("{},{},trunk:{}\n", customer.number(index), customer.tenant(), customer.trunk())
        })
    });
    "number,tenant,target\n".to_owned() + &lines.collect::<String>()
}

pub(super) fn users_file(customers: &[Customer]) -> String {
    let line = |customer: &Customer| {
        format!("{}@{DOMAIN},{PASSWORD},{}\n", customer.user(), customer.tenant())
    };
    customers.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_pbx_and_phone_has_an_address_of_its_own() {
        let all = (0..70_000).map(Customer).flat_map(|customer| [customer.pbx(), customer.phone()]);
        assert_eq!(all.collect::<BTreeSet<_>>().len(), 140_000);
        assert_eq!(Customer::with_users(50_000).count(), 20_000);
    }
}
