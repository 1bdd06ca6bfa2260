//! Filters JSON by [`fields::SHOWN`], along its schema in the OpenAPI document.
//!
//! A hidden field keeps its type, so that every client can still read the response: it is `null` if
//! the schema allows that, and otherwise empty or 0. A key that the schema does not have is removed.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use axum::http::{Method, StatusCode};
use serde_json::Value;

use super::fields;

/// A schema in the OpenAPI document.
#[derive(Clone, Debug)]
pub(super) struct Schema {
    /// The name under which [`fields::SHOWN`] lists its fields.
    name: String,
    json: &'static Value,
    document: &'static Value,
}

static SHOWN: LazyLock<HashMap<&str, HashSet<&str>>> = LazyLock::new(|| {
    let all = fields::SHOWN.iter();
    all.map(|(name, fields)| (*name, fields.split_ascii_whitespace().collect())).collect()
});

static UNKNOWN: Value = Value::Null;

impl Schema {
    /// Returns the starting point for finding the schemas of a document.
    pub(super) fn root(document: &'static Value) -> Self {
        Self { name: String::new(), json: &UNKNOWN, document }
    }

    pub(super) fn named(&self, name: &str) -> Self {
        // The instances of a generic type are named like `PageView_CallView`.
        let generic = name.split('_').next().unwrap_or(name);
        Self {
            name: generic.to_owned(),
            json: &self.document["components"]["schemas"][name],
            ..*self
        }
    }

    /// Returns the schema of a JSON response. An undocumented response has no fields.
    pub(super) fn of_response(&self, method: &Method, path: &str, status: StatusCode) -> Self {
        let operation = &self.document["paths"][path][method.as_str().to_ascii_lowercase()];
        let content = &operation["responses"][status.as_str()]["content"]["application/json"];
        Self { name: String::new(), json: &content["schema"], ..*self }
    }

    /// Returns the schemas that this one consists of, with references resolved.
    pub(super) fn parts(&self) -> Vec<Self> {
        if let Some(name) = self.json["$ref"].as_str().and_then(|it| it.rsplit('/').next()) {
            return self.named(name).parts();
        }
        match ["allOf", "oneOf", "anyOf"].iter().find_map(|key| self.json[*key].as_array()) {
            Some(parts) => parts.iter().flat_map(|json| self.within(json).parts()).collect(),
            None => vec![self.clone()],
        }
    }

    fn within(&self, json: &'static Value) -> Self {
        Self { name: self.name.clone(), json, ..*self }
    }

    /// Returns the schema of the items, if this is an array.
    pub(super) fn items(&self) -> Option<Self> {
        self.json.get("items").map(|json| self.within(json))
    }

    pub(super) fn property(&self, key: &str) -> Option<Self> {
        let json = self.json["properties"].get(key)?;
        Some(Self { name: format!("{}.{key}", self.name), json, ..*self })
    }

    fn shows(&self, key: &str) -> bool {
        SHOWN.get(self.name.as_str()).is_some_and(|it| it.contains(key) || it.contains("*"))
    }

    /// Hides the fields that a tenant may not see.
    pub(super) fn filter(&self, value: &mut Value, shows_trunk: &dyn Fn(&str) -> bool) {
        match value {
            Value::Array(items) => {
                let schema = self.parts().iter().find_map(Self::items);
                let schema = schema.unwrap_or_else(|| self.clone());
                items.iter_mut().for_each(|item| schema.filter(item, shows_trunk));
            }
            Value::Object(object) => {
                let parts = self.parts();
                object.retain(|key, value| {
                    let found = parts.iter().find_map(|part| Some((part, part.property(key)?)));
                    let Some((part, schema)) = found else {
                        let json = &UNKNOWN;
                        Self { name: format!("{}.{key}", self.name), json, ..*self }
                            .filter(value, shows_trunk);
                        return self.shows(key);
                    };
                    let trunk = value.as_str().filter(|_| fields::has(fields::TRUNKS, key));
                    if part.shows(key) && trunk.is_none_or(shows_trunk) {
                        schema.filter(value, shows_trunk);
                    } else {
                        schema.blank(value);
                    }
                    true
                });
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }

    fn blank(&self, value: &mut Value) {
        let parts = self.parts();
        let is_nullable = parts.iter().any(|part| match &part.json["type"] {
            Value::Array(types) => types.iter().any(|it| it == "null"),
            single => single == "null",
        });
        match value {
            _ if is_nullable => *value = Value::Null,
            Value::Null => {}
            Value::Bool(flag) => *flag = false,
            Value::Number(number) => *number = 0.into(),
            Value::String(text) => text.clear(),
            Value::Array(items) => items.clear(),
            Value::Object(object) => object.retain(|key, value| {
                let schema = parts.iter().find_map(|part| part.property(key));
                schema.map(|schema| schema.blank(value)).is_some()
            }),
        }
    }
}
