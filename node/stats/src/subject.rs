//! The subject of figures: a value in each of some dimensions.

use std::fmt;

use holdline_model::Name;
use serde::{Deserialize, Serialize};

/// What figures are grouped and filtered by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dimension {
    /// What the dialled number begins with.
    Destination,
    /// The trunk that was tried.
    Trunk,
    /// The trunk that the call came from.
    Source,
    /// Whose call it is.
    Tenant,
    /// The site that it came in at.
    Pop,
}

impl Dimension {
    /// In the order in which they are stored.
    pub const ALL: [Self; 5] =
        [Self::Destination, Self::Trunk, Self::Source, Self::Tenant, Self::Pop];

    /// The word used in the API and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        ["destination", "trunk", "trunk_in", "tenant", "pop"][self as usize]
    }
}

/// Whose figures; without any value, those of all calls.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject([Option<Name>; 5]);

impl Subject {
    /// The same with another value, or none.
    #[must_use]
    pub fn with(mut self, dimension: Dimension, value: Option<Name>) -> Self {
        self.0[dimension as usize] = value;
        self
    }

    /// Its value in a dimension.
    #[must_use]
    pub const fn value(&self, dimension: Dimension) -> Option<&Name> {
        self.0[dimension as usize].as_ref()
    }

    pub(crate) const fn has(&self, dimension: Dimension) -> bool {
        self.value(dimension).is_some()
    }

    pub(crate) fn only(&self, dimensions: &[Dimension]) -> Self {
        dimensions.iter().fold(Self::default(), |only, it| only.with(*it, self.value(*it).cloned()))
    }

    /// Whether it has the values of a filter; a destination need only begin so.
    pub(crate) fn passes(&self, filter: &Self) -> bool {
        Dimension::ALL.into_iter().all(|it| match (filter.value(it), self.value(it)) {
            (None, _) => true,
            (Some(prefix), Some(own)) if it == Dimension::Destination => {
                own.starts_with(prefix.as_str())
            }
            (wanted, own) => wanted == own,
        })
    }

    /// The single dimensions in which a seizure of this subject counts: an attempt in its trunk's alone.
    pub fn counts_in(&self) -> impl Iterator<Item = (Dimension, &Name)> {
        let is_attempt = self.has(Dimension::Trunk);
        let own =
            Dimension::ALL.into_iter().filter(move |it| (*it == Dimension::Trunk) == is_attempt);
        own.filter_map(|it| Some((it, self.value(it)?)))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = self.0.iter().zip(["to", "by", "from", "of", "at"]);
        let mut values = values.filter_map(|(value, word)| Some((value.as_deref()?, word)));
        f.write_str(values.next().map_or("all calls", |(value, _)| value))?;
        values.try_for_each(|(value, word)| write!(f, " {word} {value}"))
    }
}

/// Stands for the values that there was no room for.
pub const OTHER: &str = "(other)";
