//! A set of CIDR prefixes. A lookup costs one hash probe for each prefix length in use, and neither a
//! clone nor a change depends on the size of the set.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdline_types::Cidr;
use holdline_types::persistent::{OrderedSet, PersistentMap};

/// A set of CIDR prefixes. A prefix stays in it until it has been removed as often as it was inserted.
#[derive(Clone, Debug, Default)]
pub struct CidrSet {
    /// How often each prefix has been inserted.
    prefixes: PersistentMap<Cidr, usize>,
    /// The number of prefixes of each length.
    lengths: BTreeMap<u8, usize>,
    /// The same prefixes by their first address, for overlap checks.
    ordered: OrderedSet<(IpAddr, u8)>,
}

impl CidrSet {
    /// Returns true if any prefix contains `address`.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.containing(address).is_some()
    }

    /// Returns a prefix that overlaps `block`.
    #[must_use]
    pub fn overlapping(&self, block: &Cidr) -> Option<Cidr> {
        self.containing(block.network()).or_else(|| {
            let next = self.ordered.range((block.network(), 0_u8)..).next()?;
            Some(Cidr::from(*next)).filter(|known| known.overlaps(block))
        })
    }

    pub fn insert(&mut self, block: Cidr) {
        let count = self.prefixes.get(&block).copied().unwrap_or(0);
        self.prefixes.insert_mut(block, count + 1);
        if count == 0 {
            *self.lengths.entry(block.prefix()).or_default() += 1;
            self.ordered.insert_mut((block.network(), block.prefix()));
        }
    }

    pub fn remove(&mut self, block: Cidr) {
        match self.prefixes.get(&block).copied() {
            None => {}
            Some(1) => {
                self.prefixes.remove_mut(&block);
                self.ordered.remove_mut(&(block.network(), block.prefix()));
                self.lengths.entry(block.prefix()).and_modify(|count| *count -= 1);
                self.lengths.retain(|_, count| *count > 0);
            }
            Some(count) => self.prefixes.insert_mut(block, count - 1),
        }
    }

    fn containing(&self, address: IpAddr) -> Option<Cidr> {
        let mut blocks = self.lengths.keys().rev().map(|length| Cidr::around(address, *length));
        blocks.find(|block| self.prefixes.contains_key(block))
    }
}

impl FromIterator<Cidr> for CidrSet {
    fn from_iter<I: IntoIterator<Item = Cidr>>(prefixes: I) -> Self {
        let mut set = Self::default();
        prefixes.into_iter().for_each(|block| set.insert(block));
        set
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

    #[test]
    fn a_prefix_stays_until_its_last_holder_removes_it() {
        let block: Cidr = "192.0.2.0/24".parse().unwrap();
        let wider: Cidr = "192.0.0.0/16".parse().unwrap();
        let mut prefixes = CidrSet::from_iter([block, block]);
        let earlier = prefixes.clone();
        prefixes.remove(block);
        assert_eq!(prefixes.overlapping(&"192.0.2.9".parse().unwrap()), Some(block));
        assert_eq!(prefixes.overlapping(&"192.0.1.0/24".parse().unwrap()), None);
        prefixes.remove(block);
        assert!(!prefixes.contains(block.network()));
        assert_eq!(prefixes.overlapping(&wider), None);
        assert_eq!(earlier.overlapping(&wider), Some(block));
    }
}
