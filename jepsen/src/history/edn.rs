//! The subset of EDN that histories need: nil, booleans, integers, strings, keywords, vectors and
//! maps. Lists and sets are parsed as vectors; floats, ratios, characters and tags are rejected.
//!
//! Structs are converted through serde, with `_` in field names written as `-`.

mod parse;
mod print;

pub use parse::{EdnError, parse};
pub use print::text;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};

/// An EDN value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Nil,
    /// `true`, `false`.
    Bool(bool),
    /// `7`.
    Int(i64),
    Text(String),
    /// `:word`.
    Keyword(String),
    /// `[1 2]`.
    Vector(Vec<Self>),
    /// `{:a 1}`, in the order written.
    Map(Vec<(Self, Self)>),
}

impl Value {
    /// Looks up a keyword in a map.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Self> {
        let Self::Map(pairs) = self else { return None };
        let named = |key: &Self| matches!(key, Self::Keyword(word) if word == name);
        pairs.iter().find(|(key, _)| named(key)).map(|(_, value)| value)
    }
}

/// Converts a struct to a map with keyword keys. Returns `nil` if it cannot be serialized as JSON.
#[must_use]
pub fn to_value(value: &impl Serialize) -> Value {
    serde_json::to_value(value).map_or(Value::Nil, |json| from_json(&json))
}

/// Converts a value to a struct.
///
/// # Errors
/// Fails if the value does not match `T`.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, serde_json::Error> {
    serde_json::from_value(to_json(value))
}

/// The key under which a float is stored, so that it is not read back as a string.
const FLOAT: &str = "float";

/// Converts JSON to EDN. A float becomes `{:float "1.5"}`, and an integer above `i64::MAX` a string.
#[must_use]
pub fn from_json(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) if number.is_f64() => {
            Value::Map(vec![(Value::Keyword(FLOAT.to_owned()), Value::Text(number.to_string()))])
        }
        Json::Number(number) => {
            number.as_i64().map_or_else(|| Value::Text(number.to_string()), Value::Int)
        }
        Json::String(text) => Value::Text(text.clone()),
        Json::Array(items) => Value::Vector(items.iter().map(from_json).collect()),
        Json::Object(fields) => {
            let field = |(key, value): (&String, &Json)| {
                (Value::Keyword(key.replace('_', "-")), from_json(value))
            };
            Value::Map(fields.iter().map(field).collect())
        }
    }
}

/// Converts EDN to JSON. A keyword becomes a string.
#[must_use]
pub fn to_json(value: &Value) -> Json {
    match value {
        Value::Nil => Json::Null,
        Value::Bool(value) => Json::Bool(*value),
        Value::Int(number) => Json::from(*number),
        Value::Text(text) | Value::Keyword(text) => Json::String(text.clone()),
        Value::Vector(items) => Json::Array(items.iter().map(to_json).collect()),
        Value::Map(pairs) => {
            let mut map = Map::new();
            for (key, value) in pairs {
                let key = match key {
                    Value::Keyword(word) => word.replace('-', "_"),
                    Value::Text(word) => word.clone(),
                    other => text(other),
                };
                map.insert(key, to_json(value));
            }
            let float = map.get(FLOAT).and_then(|text| text.as_str()?.parse().ok());
            float.map_or(Json::Object(map), Json::Number)
        }
    }
}
