//! The subject of statistics: a value in each of zero or more dimensions.

use std::fmt;

use holdline_model::Name;
use serde::{Deserialize, Serialize};

/// An attribute by which statistics are grouped and filtered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dimension {
    /// The prefix of the dialed number.
    Destination,
    /// The outbound trunk that was tried.
    Trunk,
    /// The trunk on which the call arrived.
    TrunkIn,
    Tenant,
    /// The PoP at which the call arrived.
    Pop,
}

impl Dimension {
    /// All dimensions, in storage order.
    pub const ALL: [Self; 5] =
        [Self::Destination, Self::Trunk, Self::TrunkIn, Self::Tenant, Self::Pop];

    /// Returns the name used in the API and in metric labels.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        ["destination", "trunk", "trunk_in", "tenant", "pop"][self as usize]
    }
}

/// Identifies a set of calls. The default subject has no values and stands for all calls.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject([Option<Name>; 5]);

impl Subject {
    /// Returns the subject with the value of one dimension set or cleared.
    #[must_use]
    pub fn with(mut self, dimension: Dimension, value: Option<Name>) -> Self {
        self.0[dimension as usize] = value;
        self
    }

    #[must_use]
    pub const fn value(&self, dimension: Dimension) -> Option<&Name> {
        self.0[dimension as usize].as_ref()
    }

    pub(crate) const fn has(&self, dimension: Dimension) -> bool {
        self.value(dimension).is_some()
    }

    /// Returns whether a full rollup has replaced the value of a dimension.
    pub(crate) fn is_merged(&self, dimension: Dimension) -> bool {
        self.value(dimension).is_some_and(|value| value.as_str() == crate::OTHER)
    }

    pub(crate) fn only(&self, dimensions: &[Dimension]) -> Self {
        dimensions.iter().fold(Self::default(), |only, dimension| {
            only.with(*dimension, self.value(*dimension).cloned())
        })
    }

    /// Returns whether the subject has every value of `filter`. Destinations match by prefix.
    pub(crate) fn matches(&self, filter: &Self) -> bool {
        Dimension::ALL.into_iter().all(|dimension| {
            match (filter.value(dimension), self.value(dimension)) {
                (None, _) => true,
                (Some(prefix), Some(own)) if dimension == Dimension::Destination => {
                    own.starts_with(prefix.as_str())
                }
                (wanted, own) => wanted == own,
            }
        })
    }

    /// Returns the single dimensions in which a seizure with this subject counts. An attempt on a
    /// trunk counts only for that trunk, and the caller's view counts in all other dimensions.
    pub fn counts_in(&self) -> impl Iterator<Item = (Dimension, &Name)> {
        let is_attempt = self.has(Dimension::Trunk);
        let own = Dimension::ALL
            .into_iter()
            .filter(move |dimension| (*dimension == Dimension::Trunk) == is_attempt);
        own.filter_map(|dimension| Some((dimension, self.value(dimension)?)))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = self.0.iter().zip(["to", "via", "from", "for", "in"]);
        let mut values = values.filter_map(|(value, word)| Some((value.as_deref()?, word)));
        f.write_str(values.next().map_or("all calls", |(value, _)| value))?;
        values.try_for_each(|(value, word)| write!(f, " {word} {value}"))
    }
}
