//! The header fields that the switch adds to a target's INVITE.
//!
//! Failover targets usually get the same fields, and an Identity header (RFC 8224) alone has about
//! 500 bytes. Consecutive targets therefore share equal fields, both in memory and when encoded.

use std::borrow::Cow;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Target;

/// A list of header fields, each as `Name: value`. Clones share it until one of them is changed.
#[derive(Clone, Debug, Default, Eq, Deserialize)]
#[serde(from = "Vec<String>")]
pub struct AddedFields(
    /// `None` is an empty list that needs no allocation.
    Option<Arc<Vec<String>>>,
);

impl Deref for AddedFields {
    type Target = Vec<String>;

    fn deref(&self) -> &Vec<String> {
        static EMPTY: Vec<String> = Vec::new();
        self.0.as_deref().unwrap_or(&EMPTY)
    }
}

impl DerefMut for AddedFields {
    fn deref_mut(&mut self) -> &mut Vec<String> {
        Arc::make_mut(self.0.get_or_insert_default())
    }
}

impl PartialEq for AddedFields {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || (self.is_empty() && other.is_empty())
    }
}

impl From<Vec<String>> for AddedFields {
    fn from(fields: Vec<String>) -> Self {
        Self((!fields.is_empty()).then(|| Arc::new(fields)))
    }
}

impl FromIterator<String> for AddedFields {
    fn from_iter<I: IntoIterator<Item = String>>(fields: I) -> Self {
        Vec::from_iter(fields).into()
    }
}

// Unlike `Vec::extend` through `DerefMut`, this does not allocate if there is nothing to add.
impl Extend<String> for AddedFields {
    fn extend<I: IntoIterator<Item = String>>(&mut self, fields: I) {
        fields.into_iter().for_each(|field| self.push(field));
    }
}

impl Serialize for AddedFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_slice().serialize(serializer)
    }
}

/// The encoding of a list of targets. Each is preceded by a flag, which is set if its fields are
/// omitted because they equal those of the previous target.
pub(crate) mod shared {
    use super::{AddedFields, Cow, Deserialize, Deserializer, Serializer, Target};

    pub(crate) fn serialize<S: Serializer>(targets: &[Target], to: S) -> Result<S::Ok, S::Error> {
        let mut previous = None;
        to.collect_seq(targets.iter().map(|target| {
            let is_repeated = previous.replace(&target.fields) == Some(&target.fields);
            if is_repeated && !target.fields.is_empty() {
                (true, Cow::Owned(Target { fields: AddedFields::default(), ..target.clone() }))
            } else {
                (false, Cow::Borrowed(target))
            }
        }))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Target>, D::Error> {
        let mut previous = AddedFields::default();
        let restore = |(is_repeated, target): (bool, Target)| {
            if !is_repeated {
                previous = target.fields.clone();
            }
            Target { fields: previous.clone(), ..target }
        };
        Ok(Vec::deserialize(from)?.into_iter().map(restore).collect())
    }
}
