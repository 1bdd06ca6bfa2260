//! A deserializer without input. It invents a value of any type, and records in [`Layouts`] what the
//! type asks for.
//!
//! One value has only one variant of each enum, so [`generate`] builds values until no part of the
//! type is unknown. Each follows a path to an unknown part, and includes the other unknown parts
//! that it passes. Everything else is minimal: `None`, empty, or the first variant.

use std::any::type_name;

use serde::de::value::{Error, StrDeserializer, U32Deserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use crate::layout::{Identity, Layouts, Place, Shape};

/// Only an enum whose first variant contains the enum itself nests more deeply.
const MAX_DEPTH: usize = 64;

/// Builds values of `T` until its whole layout is recorded. Returns the place of `T`, and at least
/// one result. A type that validates its input may reject an invented value.
pub(crate) fn generate<T: DeserializeOwned>(
    layouts: &mut Layouts,
) -> (Place, Vec<Result<T, Error>>) {
    let root = layouts.add_root();
    let mut values = Vec::new();
    while let Some((unknown, path)) = layouts.unknown_part(root) {
        let known_parts = layouts.known_parts;
        let mut run = Run { layouts: &mut *layouts, primitives: 0 };
        let generator = Generator { run: &mut run, place: (root, 0), path: &path[1..], depth: 0 };
        values.push(T::deserialize(generator));
        if layouts.known_parts == known_parts {
            // A rejected value precedes the part.
            layouts.record(unknown, ("?", None), Shape::Primitive("?"), &[]);
        }
    }
    ((root, 0), values)
}

/// The construction of one value.
struct Run<'l> {
    layouts: &'l mut Layouts,
    /// The number of primitives so far, modulo 100. It gives neighboring fields different values.
    primitives: u8,
}

/// Generates the value at one place.
struct Generator<'r, 'l> {
    run: &'r mut Run<'l>,
    place: Place,
    /// The part indexes that lead from this value to the unknown part. Empty off the path.
    path: &'r [usize],
    depth: usize,
}

/// Generates the parts of one value.
struct Parts<'r, 'l> {
    run: &'r mut Run<'l>,
    node: usize,
    path: &'r [usize],
    depth: usize,
    /// The indexes of the parts that remain to be generated, last first.
    remaining: Vec<usize>,
}

impl<'r, 'l> Generator<'r, 'l> {
    fn enter(
        self,
        identity: Identity,
        shape: Shape,
        names: &[&'static str],
    ) -> Result<Parts<'r, 'l>, Error> {
        let Self { run, place, path, depth } = self;
        if depth == MAX_DEPTH {
            return Err(Error::custom("the type nests without end"));
        }
        let node = run.layouts.record(place, identity, shape, names);
        let remaining = (0..names.len()).rev().collect();
        Ok(Parts { run, node, path, depth: depth + 1, remaining })
    }

    /// Enters an option, list or map, which gets one element if there is something to learn from it.
    fn container<V>(self, name: &'static str, parts: usize) -> Result<Parts<'r, 'l>, Error> {
        let mut parts = self.enter(identity::<V>(), Shape::Container(name), &vec![""; parts])?;
        if parts.wanted().is_none() {
            parts.remaining.clear();
        }
        // Related collections get the same keys, as the voters and the nodes of a membership must.
        if name != "Option" {
            parts.run.primitives = 0;
        }
        Ok(parts)
    }

    /// Enters a struct. The field on the path comes first, so that no rejected value precedes it.
    fn fields(
        self,
        identity: Identity,
        name: String,
        fields: &[&'static str],
    ) -> Result<Parts<'r, 'l>, Error> {
        let mut parts = self.enter(identity, Shape::Struct(name), fields)?;
        let first = parts.path.first().copied().unwrap_or(0);
        parts.remaining.rotate_right(first);
        Ok(parts)
    }

    /// Records a primitive type, and returns a number from 1 to 100 for its value.
    fn primitive(self, name: &'static str) -> u8 {
        self.run.layouts.record(self.place, (name, None), Shape::Primitive(name), &[]);
        self.run.primitives = self.run.primitives % 100 + 1;
        self.run.primitives
    }
}

/// The type of a visitor identifies a layout. That of a value does not, because a field may have
/// its own encoding.
fn identity<V>() -> Identity {
    (type_name::<V>(), None)
}

impl<'l> Parts<'_, 'l> {
    /// Returns the part that is on the path, or else the first unknown one.
    fn wanted(&self) -> Option<usize> {
        let parts = &self.run.layouts.nodes[self.node].parts;
        self.path.first().copied().or_else(|| parts.iter().position(|part| part.node.is_none()))
    }

    fn part(&mut self, index: usize) -> Generator<'_, 'l> {
        let path = self.path.strip_prefix(&[index]).unwrap_or_default();
        Generator { run: &mut *self.run, place: (self.node, index), path, depth: self.depth }
    }
}

macro_rules! primitives {
    ($($method:ident $name:literal: |$number:pat_param| $visit:ident($($value:expr)?);)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let $number = self.primitive($name);
            visitor.$visit($($value)?)
        }
    )+};
}

impl<'de> Deserializer<'de> for Generator<'_, '_> {
    type Error = Error;

    // A `u8` is often a tag or a prefix length, for which 1 is valid. Integers above 250 take
    // several bytes, which pins the byte order.
    primitives! {
        deserialize_bool "bool": |number| visit_bool(number.is_multiple_of(2));
        deserialize_u8 "u8": |_| visit_u8(1);
        deserialize_u16 "u16": |number| visit_u16(u16::from(number));
        deserialize_u32 "u32": |number| visit_u32(u32::from(number) + 256);
        deserialize_u64 "u64": |number| visit_u64(u64::from(number) + 512);
        deserialize_u128 "u128": |number| visit_u128(u128::from(number) + 768);
        deserialize_i8 "i8": |_| visit_i8(-1);
        deserialize_i16 "i16": |number| visit_i16(-i16::from(number));
        deserialize_i32 "i32": |number| visit_i32(-i32::from(number));
        deserialize_i64 "i64": |number| visit_i64(-i64::from(number));
        deserialize_i128 "i128": |number| visit_i128(-i128::from(number));
        deserialize_f32 "f32": |number| visit_f32(f32::from(number));
        deserialize_f64 "f64": |number| visit_f64(f64::from(number));
        deserialize_char "char": |_| visit_char('c');
        deserialize_str "string": |number| visit_string(number.to_string());
        deserialize_string "string": |number| visit_string(number.to_string());
        deserialize_identifier "string": |number| visit_string(number.to_string());
        deserialize_bytes "bytes": |number| visit_byte_buf(vec![number]);
        deserialize_byte_buf "bytes": |number| visit_byte_buf(vec![number]);
        deserialize_unit "()": |_| visit_unit();
        deserialize_any "any": |_| visit_unit();
        deserialize_ignored_any "any": |_| visit_unit();
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut parts = self.container::<V>("Option", 1)?;
        match parts.remaining.pop() {
            Some(index) => visitor.visit_some(parts.part(index)),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.container::<V>("List", 1)?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.container::<V>("Map", 2)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.enter(identity::<V>(), Shape::Tuple, &vec![""; len])?)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.enter(identity::<V>(), Shape::Struct(name.to_owned()), &[])?;
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut parts = self.enter(identity::<V>(), Shape::Struct(name.to_owned()), &[""])?;
        visitor.visit_newtype_struct(parts.part(0))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let shape = Shape::Struct(name.to_owned());
        visitor.visit_seq(self.enter(identity::<V>(), shape, &vec![""; len])?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(self.fields(identity::<V>(), name.to_owned(), fields)?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut parts = self.enter(identity::<V>(), Shape::Enum(name.to_owned()), variants)?;
        let index = parts.wanted().unwrap_or(0);
        visitor.visit_enum(parts.part(index))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de> SeqAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(index) = self.remaining.pop() else { return Ok(None) };
        seed.deserialize(self.part(index)).map(Some)
    }
}

impl<'de> MapAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(&index) = self.remaining.last() else { return Ok(None) };
        match self.run.layouts.nodes[self.node].parts[index].name {
            // The key of a map is a part, but that of a struct is the name of the next part.
            "" => self.next_element_seed(seed),
            name => seed.deserialize(StrDeserializer::<Error>::new(name)).map(Some),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.next_element_seed(seed)?.ok_or_else(|| Error::custom("a value has no key"))
    }
}

impl<'de> EnumAccess<'de> for Generator<'_, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let index = u32::try_from(self.place.1).map_err(Error::custom)?;
        Ok((seed.deserialize(U32Deserializer::<Error>::new(index))?, self))
    }
}

impl<'de> VariantAccess<'de> for Generator<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.primitive("()");
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        let identity = ("", Some(self.place));
        visitor.visit_seq(self.enter(identity, Shape::Tuple, &vec![""; len])?)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (node, index) = self.place;
        let owner = &self.run.layouts.nodes[node];
        let Shape::Enum(name) = &owner.shape else {
            return Err(Error::custom("a variant has no enum"));
        };
        let name = format!("{name}::{}", owner.parts[index].name);
        visitor.visit_map(self.fields(("", Some((node, index))), name, fields)?)
    }
}
