//! The bans that operators have made by hand. Gossip spreads all bans, and this record keeps the manual
//! ones when every node restarts.

use serde::{Deserialize, Serialize};

use crate::{Cidr, Keyed, Keyspace, Millis, NodeId};

/// A manual ban, or its end. Times are on the cluster clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManualBan {
    /// The banned prefix.
    pub block: Cidr,
    /// When the ban expires.
    pub until: Millis,
    /// When it was made or lifted.
    pub at: Millis,
    /// The node that received the request.
    pub by: NodeId,
    /// Whether it also drops the traffic of active calls and emergency calls.
    pub drops_all: bool,
    /// A lifted ban stays until it expires, so that a delayed command cannot restore it.
    pub is_lifted: bool,
}

/// The manual bans that had not expired at the last change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManualBans {
    /// At most [`Self::MAX`], with one entry for each prefix.
    pub bans: Vec<ManualBan>,
}

impl Keyed for ManualBans {
    const KEYSPACE: Keyspace = Keyspace::ManualBans;
}

impl ManualBans {
    /// Twice the number of bans that a node enforces.
    pub const MAX: usize = 256;

    /// Records a change, unless a later one for the same prefix is known. Beyond [`Self::MAX`], a lifted
    /// ban is dropped, or else the one that expires first.
    pub fn put(&mut self, ban: ManualBan) {
        let is_later = |known: &ManualBan| (known.at, known.by) > (ban.at, ban.by);
        if self.bans.iter().any(|known| known.block == ban.block && is_later(known)) {
            return;
        }
        self.bans.retain(|known| known.block != ban.block && known.until > ban.at);
        self.bans.push(ban);
        self.bans.sort_by_key(|known| (known.is_lifted, std::cmp::Reverse(known.until)));
        self.bans.truncate(Self::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ban(host: u64, at: u64, until: u64) -> ManualBan {
        let block = format!("10.0.{}.{}/32", host / 256, host % 256).parse().unwrap();
        let (at, until) = (Millis(at), Millis(until));
        ManualBan { block, until, at, by: NodeId(1), drops_all: false, is_lifted: false }
    }

    #[test]
    fn the_latest_change_wins_and_expired_bans_go() {
        let mut stored = ManualBans::default();
        let lifted = ManualBan { is_lifted: true, ..ban(1, 20, 100) };
        for change in [ban(2, 1, 15), lifted, ban(1, 10, 100)] {
            stored.put(change);
        }
        assert_eq!(stored.bans, [lifted]);
    }

    #[test]
    fn a_full_list_drops_a_lifted_ban_first() {
        let mut stored = ManualBans::default();
        stored.put(ManualBan { is_lifted: true, ..ban(999, 1, 9_000) });
        (0..256).for_each(|host| stored.put(ban(host, 2, 100 + host)));
        assert_eq!(stored.bans.len(), ManualBans::MAX);
        assert!(stored.bans.iter().all(|ban| !ban.is_lifted));
    }
}
