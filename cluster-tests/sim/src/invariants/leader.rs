//! Invariant: election safety.
//!
//! openraft orders leaders by (term, node id), so a candidate with a higher id may be elected in a
//! term that already had a leader. Within a term, each new leader must therefore have a higher id
//! than all earlier ones.

use crate::net::HostId;

/// The elections observed so far.
#[derive(Debug, Default)]
pub struct Leaders {
    /// In the order observed.
    elected: Vec<(u64, HostId)>,
}

impl Leaders {
    /// Records that a node is the leader in a term. Returns the violation, if any.
    pub fn leads(&mut self, host: HostId, term: u64) -> Option<String> {
        if self.elected.contains(&(term, host)) {
            return None;
        }
        let newest = self.elected.iter().filter(|(other, _)| *other == term).max().copied();
        self.elected.push((term, host));
        let (_, other) = newest.filter(|(_, other)| *other > host)?;
        Some(format!(
            "leader: {host} became leader in term {term} after {other}, which has a higher id"
        ))
    }

    /// Returns the number of elections.
    #[must_use]
    pub fn elections(&self) -> usize {
        self.elected.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_a_lower_id_elected_later_in_the_same_term() {
        let mut leaders = Leaders::default();
        assert_eq!(leaders.leads(HostId(1), 1), None);
        assert_eq!(leaders.leads(HostId(2), 1), None);
        assert_eq!(leaders.leads(HostId(1), 1), None, "a deposed leader may not know it yet");
        assert_eq!(leaders.leads(HostId(0), 2), None);
        assert!(leaders.leads(HostId(0), 1).is_some());
    }
}
