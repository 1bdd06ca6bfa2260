//! Top lists, as gossiped between nodes and shown to operators.

use crate::HeavyHitter;

/// The kind of key that a top list counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopDimension {
    /// Source addresses of datagrams.
    Sources,
    /// Tenants of new calls.
    Tenants,
    /// Calling numbers of new calls.
    Callers,
    /// Called numbers of new calls.
    Destinations,
}

impl TopDimension {
    pub const ALL: [Self; 4] = [Self::Sources, Self::Tenants, Self::Callers, Self::Destinations];

    /// Returns the name used in the API, the CLI and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sources => "sources",
            Self::Tenants => "tenants",
            Self::Callers => "callers",
            Self::Destinations => "destinations",
        }
    }

    /// Parses a name returned by [`Self::as_str`].
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|dimension| dimension.as_str() == word)
    }

    /// Returns the gossip topic for this dimension.
    #[must_use]
    pub const fn topic(self) -> &'static str {
        match self {
            Self::Sources => "top/sources",
            Self::Tenants => "top/tenants",
            Self::Callers => "top/callers",
            Self::Destinations => "top/destinations",
        }
    }
}

/// The most frequent keys of one dimension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopList {
    /// In descending order of count.
    pub items: Vec<HeavyHitter<String>>,
    /// The period covered, in milliseconds. For a merged list, the shortest of all nodes.
    pub over_ms: u64,
    /// Number of observations of all keys.
    pub total: u64,
    /// Error bound of the counts, which holds for about 98 % of them.
    pub error: u64,
    /// Number of nodes whose counts are included.
    pub nodes: usize,
}

impl TopList {
    /// Maximum number of keys that a node gossips.
    pub const MAX_GOSSIPED: usize = 20;

    /// Returns a list without observations.
    #[must_use]
    pub const fn empty() -> Self {
        Self { items: Vec::new(), over_ms: 0, total: 0, error: 0, nodes: 1 }
    }

    /// Encodes the list for gossip: a summary line, then one `count key` line per key. An empty
    /// list is encoded as an empty string.
    #[must_use]
    pub fn to_text(&self) -> String {
        if self.items.is_empty() {
            return String::new();
        }
        let mut text = format!("{} {} {}", self.over_ms, self.total, self.error);
        for HeavyHitter { key, count } in &self.items {
            text.push_str(&format!("\n{count} {key}"));
        }
        text
    }

    /// Decodes a gossiped list. Returns `None` if the text is malformed.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let mut numbers = lines.next()?.split(' ').map(str::parse::<u64>);
        let over_ms = numbers.next()?.ok()?;
        let total = numbers.next()?.ok()?;
        let error = numbers.next()?.ok()?;
        let item = |line: &str| {
            let (count, key) = line.split_once(' ')?;
            Some(HeavyHitter { key: key.to_owned(), count: count.parse().ok()? })
        };
        let items = lines.take(Self::MAX_GOSSIPED).map(item).collect::<Option<_>>()?;
        Some(Self { items, over_ms, total, error, nodes: 1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_lists_are_ignored() {
        for text in ["", "x", "1 2", "1 2 3\nmany key", "1 2 3\n7"] {
            assert_eq!(TopList::from_text(text), None, "{text:?}");
        }
        let list = TopList::from_text("1 2 3\n7 a b").unwrap();
        assert_eq!(list.items, [HeavyHitter { key: "a b".into(), count: 7 }]);
        assert_eq!(list.to_text(), "1 2 3\n7 a b");
    }
}
