//! The encoding of a field that an idle call must not have, such as a transaction or a message.
//!
//! With `#[serde(with = "absent")]` the field takes no bytes, and its owner can be encoded only while
//! it is empty. Encoding therefore never loses anything.

use serde::ser::Error as _;
use serde::{Deserialize as _, Deserializer, Serializer};

/// A container whose default value is empty.
pub trait Container: Default {
    fn is_empty(&self) -> bool;
}

impl<T> Container for Option<T> {
    fn is_empty(&self) -> bool {
        self.is_none()
    }
}

impl<T> Container for Vec<T> {
    fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }
}

/// Writes nothing.
///
/// # Errors
/// The field is not empty.
pub fn serialize<T: Container, S: Serializer>(field: &T, to: S) -> Result<S::Ok, S::Error> {
    if field.is_empty() { to.serialize_unit() } else { Err(S::Error::custom("the call is busy")) }
}

/// Returns the empty field.
///
/// # Errors
/// Those of the deserializer.
pub fn deserialize<'de, T: Container, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    <()>::deserialize(from).map(|()| T::default())
}
