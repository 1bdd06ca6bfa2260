//! Reads and writes history files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::History;

/// A history cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// An I/O error.
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    /// A line is not an operation in JSON. The error has its line and column.
    #[error("not an operation: {0}")]
    Op(serde_json::Error),
}

/// Writes a history with one operation per line.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write(path: &Path, history: &History) -> Result<(), HistoryError> {
    let mut text = String::new();
    for op in &history.ops {
        text.push_str(&op.to_line());
        text.push('\n');
    }
    fs::write(path, text).map_err(|cause| HistoryError::File { path: path.to_owned(), cause })
}

/// Reads a history.
///
/// # Errors
/// If the file cannot be read, or a line is not an operation.
pub fn read(path: &Path) -> Result<History, HistoryError> {
    let text = fs::read_to_string(path);
    let text = text.map_err(|cause| HistoryError::File { path: path.to_owned(), cause })?;
    let ops: Result<_, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
    Ok(History { ops: ops.map_err(HistoryError::Op)? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{HistoryOp, OpType, Process};
    use proptest::prelude::*;
    use serde_json::Value;

    fn ops() -> impl Strategy<Value = HistoryOp> {
        let ty = prop::sample::select(vec![OpType::Invoke, OpType::Ok, OpType::Fail, OpType::Info]);
        let process = prop_oneof![
            (0..1_000_000_u64).prop_map(Process::Client),
            "[a-z]{1,8}".prop_map(Process::Named),
        ];
        let value = any::<String>().prop_map(Value::String);
        let error = prop::option::of(any::<String>());
        (0..u64::MAX / 4, ty, process, "[a-z-]{1,8}", value, error).prop_map(
            |(time, ty, process, f, value, error)| HistoryOp {
                index: time / 2,
                time,
                ty,
                process,
                f,
                value,
                error,
            },
        )
    }

    proptest! {
        #[test]
        fn a_history_file_round_trips(ops in prop::collection::vec(ops(), 0..20)) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("history.jsonl");
            let history = History { ops };
            write(&path, &history).unwrap();
            prop_assert_eq!(read(&path).unwrap(), history);
        }
    }

    #[test]
    fn an_error_names_the_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.jsonl");
        std::fs::write(&path, "\n{\"type\":\"ok\"}\n").unwrap();
        let error = read(&path).unwrap_err().to_string();
        assert!(error.contains("line 2"), "{error}");
    }
}
