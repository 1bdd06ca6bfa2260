//! Reads and writes history files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::History;
use super::edn::{self, EdnError};
use super::op::{HistoryOp, NotAnOp};

/// A history cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// An I/O error.
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    /// A line is not valid EDN.
    #[error("line {line}: {cause}")]
    Edn {
        /// The line number, starting at 1.
        line: usize,
        cause: EdnError,
    },
    /// A line is valid EDN but not an operation.
    #[error("line {line}: {cause}")]
    Op {
        /// The line number, starting at 1.
        line: usize,
        cause: NotAnOp,
    },
}

/// Writes a history with one operation per line.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write(path: &Path, history: &History) -> Result<(), HistoryError> {
    let mut text = String::new();
    for op in &history.ops {
        text.push_str(&edn::text(&op.to_edn()));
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
    let mut ops = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        if line.trim().is_empty() {
            continue;
        }
        let value = edn::parse(line).map_err(|cause| HistoryError::Edn { line: number, cause })?;
        let op = HistoryOp::from_edn(&value)
            .map_err(|cause| HistoryError::Op { line: number, cause })?;
        ops.push(op);
    }
    Ok(History { ops })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::edn::Value;
    use crate::history::{OpType, Process};
    use proptest::prelude::*;

    fn ops() -> impl Strategy<Value = HistoryOp> {
        let ty = prop::sample::select(vec![OpType::Invoke, OpType::Ok, OpType::Fail, OpType::Info]);
        let process = prop_oneof![
            (0..1_000_000_u64).prop_map(Process::Client),
            "[a-z]{1,8}".prop_map(Process::Named),
        ];
        let value = any::<String>().prop_map(Value::Text);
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
            let path = dir.path().join("history.edn");
            let history = History { ops };
            write(&path, &history).unwrap();
            prop_assert_eq!(read(&path).unwrap(), history);
        }
    }

    #[test]
    fn an_error_names_the_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.edn");
        std::fs::write(&path, "\n{:type :ok}\n").unwrap();
        let error = read(&path).unwrap_err().to_string();
        assert!(error.contains("line 2"), "{error}");
    }
}
