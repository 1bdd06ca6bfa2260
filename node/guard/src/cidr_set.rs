//! A set of CIDR prefixes. A lookup costs one hash probe for each prefix length in use.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;

use foldhash::quality::FixedState;
use holdline_types::Cidr;

/// A set of CIDR prefixes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CidrSet {
    prefixes: HashSet<Cidr, FixedState>,
    lengths: Vec<u8>,
    /// The same prefixes in order, for overlap checks.
    ordered: BTreeSet<Cidr>,
}

impl CidrSet {
    /// Returns true if any prefix contains `address`.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.lengths.iter().any(|length| self.prefixes.contains(&Cidr::around(address, *length)))
    }

    /// Returns the first prefix that overlaps `block`.
    #[must_use]
    pub fn overlapping(&self, block: &Cidr) -> Option<Cidr> {
        self.ordered.iter().find(|known| known.overlaps(block)).copied()
    }
}

impl FromIterator<Cidr> for CidrSet {
    fn from_iter<I: IntoIterator<Item = Cidr>>(prefixes: I) -> Self {
        let ordered: BTreeSet<Cidr> = prefixes.into_iter().collect();
        let lengths: BTreeSet<u8> = ordered.iter().map(Cidr::prefix).collect();
        let lengths = lengths.into_iter().rev().collect();
        Self { prefixes: ordered.iter().copied().collect(), lengths, ordered }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_of_every_length_are_matched() {
        let prefixes: CidrSet = ["10.0.0.0/8", "192.0.2.7", "2001:db8::/32"]
            .map(|text| text.parse().unwrap())
            .into_iter()
            .collect();
        for (address, inside) in [
            ("10.9.9.9", true),
            ("11.0.0.0", false),
            ("192.0.2.7", true),
            ("192.0.2.8", false),
            ("2001:db8::1", true),
            ("::1", false),
            ("::ffff:10.0.0.1", true),
        ] {
            assert_eq!(prefixes.contains(address.parse().unwrap()), inside, "{address}");
        }
        assert_eq!(
            prefixes.overlapping(&"192.0.0.0/16".parse().unwrap()),
            Some("192.0.2.7".parse().unwrap())
        );
        assert!(!CidrSet::default().contains("10.0.0.1".parse().unwrap()));
    }
}
