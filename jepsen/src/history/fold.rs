//! Pairs invocations with their completions.

use std::collections::HashMap;

use super::{History, HistoryOp, OpType, Process};

/// A client operation.
#[derive(Clone, Copy, Debug)]
pub struct Pair<'a> {
    pub invoke: &'a HistoryOp,
    /// The completion; `None` if the run ended first.
    pub end: Option<&'a HistoryOp>,
}

impl Pair<'_> {
    /// Returns the completion's type, or [`OpType::Info`] if the operation never completed.
    #[must_use]
    pub fn outcome(&self) -> OpType {
        self.end.map_or(OpType::Info, |end| end.ty)
    }
}

/// Returns the client operations whose `f` is in `fs`, in invocation order.
#[must_use]
pub fn pairs<'a>(history: &'a History, fs: &[&str]) -> Vec<Pair<'a>> {
    let mut pairs: Vec<Pair<'a>> = Vec::new();
    let mut open: HashMap<u64, usize> = HashMap::new();
    for op in &history.ops {
        let Process::Client(process) = op.process else { continue };
        if op.ty == OpType::Invoke {
            open.remove(&process);
            if fs.contains(&op.f.as_str()) {
                open.insert(process, pairs.len());
                pairs.push(Pair { invoke: op, end: None });
            }
        } else if let Some(pair) =
            open.remove(&process).and_then(|position| pairs.get_mut(position))
        {
            pair.end = Some(op);
        }
    }
    pairs
}
