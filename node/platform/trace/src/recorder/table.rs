//! The open traces. That of an established call is kept encoded, in a third of the memory, until its
//! next entry. A trace holds values from the network and must never stop a node, so one that does not
//! decode is discarded.

use std::collections::HashMap;

use holdline_codec::{decode, decode_prefix, encode};
use holdline_model::Millis;

use super::open_trace::{OpenTrace, SILENT_CALL_MS};
use crate::TraceId;

/// Invariant: no trace is in both maps.
#[derive(Debug, Default)]
pub(super) struct TraceTable {
    awake: HashMap<TraceId, Box<OpenTrace>>,
    idle: HashMap<TraceId, Box<[u8]>>,
}

impl TraceTable {
    pub(super) fn len(&self) -> usize {
        self.awake.len() + self.idle.len()
    }

    pub(super) fn contains(&self, trace: TraceId) -> bool {
        self.awake.contains_key(&trace) || self.idle.contains_key(&trace)
    }

    pub(super) fn get_mut(&mut self, trace: TraceId) -> Option<&mut OpenTrace> {
        if !self.awake.contains_key(&trace) {
            self.awake.insert(trace, decode(&self.idle.remove(&trace)?).ok()?);
        }
        self.awake.get_mut(&trace).map(|open| &mut **open)
    }

    /// Returns a trace, which starts at `at` if it is new.
    pub(super) fn open(&mut self, trace: TraceId, at: Millis) -> Option<&mut OpenTrace> {
        if !self.contains(trace) {
            self.awake.insert(trace, Box::new(OpenTrace::new(trace, at)));
        }
        self.get_mut(trace)
    }

    pub(super) fn remove(&mut self, trace: TraceId) -> Option<Box<OpenTrace>> {
        self.get_mut(trace)?;
        self.awake.remove(&trace)
    }

    /// Passes the traces that are over to `close`, or all of them, and encodes those that are quiet.
    pub(super) fn sweep(
        &mut self,
        now: Millis,
        closes_all: bool,
        mut close: impl FnMut(&mut OpenTrace),
    ) {
        self.idle.retain(|_, bytes| {
            let last_entry = decode_prefix::<Millis>(bytes).unwrap_or(now);
            let is_over = closes_all || now.0.abs_diff(last_entry.0) > SILENT_CALL_MS;
            if is_over && let Ok(mut open) = decode::<OpenTrace>(bytes) {
                close(&mut open);
            }
            !is_over
        });
        self.awake.retain(|trace, open| {
            if closes_all || open.is_over(now) {
                close(open);
                return false;
            }
            if open.is_quiet(now)
                && let Ok(bytes) = encode(&**open)
            {
                self.idle.insert(*trace, bytes.as_slice().into());
                return false;
            }
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_trace_is_encoded_until_it_is_used_or_over() {
        let mut table = TraceTable::default();
        for trace in [1, 2].map(TraceId) {
            let open = table.open(trace, Millis(5)).unwrap();
            open.is_active = true;
            open.summary.to = "+4930".into();
        }
        let before = format!("{:?}", table.get_mut(TraceId(1)));
        table.sweep(Millis(60_000), false, |_| panic!("the calls are active"));
        assert_eq!((table.awake.len(), table.len()), (0, 2));
        assert_eq!(format!("{:?}", table.open(TraceId(1), Millis(60_000))), before);
        assert_eq!((table.awake.len(), table.len()), (1, 2));
        let mut closed = Vec::new();
        table.sweep(Millis(SILENT_CALL_MS + 1), false, |open| closed.push(open.summary.trace));
        assert_eq!(closed, [2, 1].map(TraceId));
        assert_eq!(table.len(), 0);
    }
}
