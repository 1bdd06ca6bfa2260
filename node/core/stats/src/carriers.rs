//! Tells the few carriers from the many customers.

use std::collections::BTreeSet;

use holdline_model::{Name, Target};

use crate::{Dimension, OTHER, Subject};

/// The names of the carriers' trunks. Unlike those of customers, they are few, and are never replaced
/// by [`OTHER`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Carriers(pub BTreeSet<Name>);

impl Carriers {
    /// Returns whether a value of a dimension stands for one customer.
    #[must_use]
    pub fn is_customer(&self, dimension: Dimension, value: &str) -> bool {
        match dimension {
            Dimension::Tenant => true,
            Dimension::Trunk | Dimension::TrunkIn => {
                value != Target::USERS && !self.0.contains(value)
            }
            Dimension::Destination | Dimension::Pop => false,
        }
    }

    pub(crate) fn has_customer(&self, subject: &Subject) -> bool {
        Dimension::ALL.into_iter().any(|dimension| {
            subject.value(dimension).is_some_and(|value| self.is_customer(dimension, value))
        })
    }

    pub(crate) fn without_customers(&self, subject: &Subject) -> Subject {
        Dimension::ALL.into_iter().fold(subject.clone(), |all, dimension| {
            let is_customer =
                subject.value(dimension).is_some_and(|value| self.is_customer(dimension, value));
            if is_customer { all.with(dimension, Some(OTHER.into())) } else { all }
        })
    }
}
