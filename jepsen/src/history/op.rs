//! History entries.

use super::edn::{self, Value};

/// The `:type` of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

/// The `:process` of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Process {
    /// A client, which has at most one operation in progress.
    Client(u64),
    /// The nemesis, or an observer.
    Named(String),
}

/// One entry of a history.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryOp {
    /// The entry's position in the history.
    pub index: u64,
    /// Nanoseconds since the start of the run.
    pub time: u64,
    pub ty: OpType,
    pub process: Process,
    /// The name of the operation or fact.
    pub f: String,
    pub value: Value,
    /// The reason for a `:fail` or `:info` completion.
    pub error: Option<String>,
}

/// An entry lacks a required field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an operation: field :{0} is missing or invalid")]
pub struct NotAnOp(&'static str);

impl OpType {
    const ALL: [(Self, &'static str); 4] =
        [(Self::Invoke, "invoke"), (Self::Ok, "ok"), (Self::Fail, "fail"), (Self::Info, "info")];

    /// Returns the keyword that Jepsen uses for this type.
    #[must_use]
    pub fn word(self) -> &'static str {
        Self::ALL.iter().find(|(ty, _)| *ty == self).map_or("info", |(_, word)| word)
    }
}

impl Process {
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self::Named(name.to_owned())
    }
}

impl HistoryOp {
    /// Converts the entry to Jepsen's format.
    #[must_use]
    pub fn to_edn(&self) -> Value {
        let key = |name: &str| Value::Keyword(name.into());
        let number = |number: u64| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
        let process = match &self.process {
            Process::Client(position) => number(*position),
            Process::Named(name) => key(name),
        };
        let mut map = vec![
            (key("type"), key(self.ty.word())),
            (key("f"), key(&self.f)),
            (key("value"), self.value.clone()),
            (key("process"), process),
            (key("time"), number(self.time)),
            (key("index"), number(self.index)),
        ];
        if let Some(error) = &self.error {
            map.push((key("error"), Value::Text(error.clone())));
        }
        Value::Map(map)
    }

    /// Parses an entry written by [`HistoryOp::to_edn`] or by Jepsen.
    ///
    /// # Errors
    /// Fails if a required field is missing or invalid.
    pub fn from_edn(value: &Value) -> Result<Self, NotAnOp> {
        let field = |name: &'static str| value.field(name).ok_or(NotAnOp(name));
        let number = |name: &'static str| match field(name)? {
            Value::Int(number) => u64::try_from(*number).map_err(|_| NotAnOp(name)),
            _ => Err(NotAnOp(name)),
        };
        let word = |name: &'static str| match field(name)? {
            Value::Keyword(word) => Ok(word.as_str()),
            _ => Err(NotAnOp(name)),
        };
        let ty = word("type")?;
        let ty = OpType::ALL.iter().find(|(_, known)| *known == ty).ok_or(NotAnOp("type"))?.0;
        let process = match field("process")? {
            Value::Int(number) => {
                Process::Client(u64::try_from(*number).map_err(|_| NotAnOp("process"))?)
            }
            Value::Keyword(name) => Process::Named(name.clone()),
            _ => return Err(NotAnOp("process")),
        };
        let error = match value.field("error") {
            Some(Value::Text(text)) => Some(text.clone()),
            Some(other) => Some(edn::text(other)),
            None => None,
        };
        Ok(Self {
            index: number("index")?,
            time: number("time")?,
            ty,
            process,
            f: word("f")?.to_owned(),
            value: value.field("value").cloned().unwrap_or(Value::Nil),
            error,
        })
    }
}
