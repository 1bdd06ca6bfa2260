//! History entries.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The `type` of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OpType {
    /// The operation starts.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation definitely did not take effect.
    Fail,
    /// The outcome is unknown, or the entry is a fact.
    Info,
}

/// The `process` of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Process {
    /// A client, which has at most one operation in progress.
    Client(u64),
    /// The nemesis, or an observer.
    Named(String),
}

/// One entry of a history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryOp {
    /// The entry's position in the history.
    pub index: u64,
    /// Nanoseconds since the start of the run.
    pub time: u64,
    #[serde(rename = "type")]
    pub ty: OpType,
    pub process: Process,
    /// The name of the operation or fact.
    pub f: String,
    #[serde(default)]
    pub value: Value,
    /// The reason for a `fail` or `info` completion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Process {
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self::Named(name.to_owned())
    }
}

impl HistoryOp {
    /// Decodes the entry's value.
    ///
    /// # Errors
    /// Fails if the value does not match `T`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        T::deserialize(&self.value)
    }

    /// Returns the entry as a line of a history file, without the line break.
    #[must_use]
    pub fn to_line(&self) -> String {
        serde_json::to_string(self).expect("every key in an entry is a string")
    }
}
