//! Deduplicates audit events, like syslog's "last message repeated". The first of several identical
//! reads or rejections in a window is written immediately. The rest become one entry with a count
//! when the window ends. Performs no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use holdline_model::access::{AuditEvent, AuditKind, Holder, Usage};

/// The events written in the current window.
#[derive(Debug, Default)]
pub(super) struct AuditRepeats {
    /// For each written event, its latest duplicate, which carries the count.
    written: BTreeMap<String, Option<AuditEvent>>,
    /// The entries of `written` by client.
    usage: Usage,
    /// For each API token, the number of rejections written and the latest one over the limit. All
    /// unauthenticated clients share one entry.
    rejections: BTreeMap<Holder, (usize, Option<AuditEvent>)>,
}

impl AuditRepeats {
    /// Writes an event through `write`, or counts it as a duplicate.
    pub(super) fn record<E>(
        &mut self,
        mut event: AuditEvent,
        write: impl FnOnce(AuditEvent) -> Result<(), E>,
    ) -> Result<(), E> {
        if event.kind == AuditKind::Change {
            return write(event);
        }
        let key = key(&event);
        let holder = event.holder();
        if let Some(repeated) = self.written.get_mut(&key) {
            count(repeated, event);
            return Ok(());
        }
        if event.kind == AuditKind::Rejection {
            let (written, overflow) = self.rejections.entry(holder.clone()).or_default();
            if *written == MAX_REJECTIONS {
                event.details = vec![
                    "too many rejected requests to list; this is the most recent one".to_owned(),
                ];
                count(overflow, event);
                return Ok(());
            }
            *written += 1;
        }
        write(event)?;
        if self.usage.check(&holder, MAX_TRACKED).is_ok() {
            self.usage.add(&holder);
            self.written.insert(key, None);
        }
        Ok(())
    }

    /// Ends the window and returns the summary events.
    pub(super) fn close(&mut self) -> impl Iterator<Item = AuditEvent> + use<> {
        let Self { written, rejections, .. } = std::mem::take(self);
        written
            .into_values()
            .chain(rejections.into_values().map(|(_, overflow)| overflow))
            .flatten()
    }
}

fn count(sum: &mut Option<AuditEvent>, event: AuditEvent) {
    *sum = Some(AuditEvent { count: sum.as_ref().map_or(0, |sum| sum.count) + 1, ..event });
}

/// Returns the deduplication key. Cursors are ignored, so that all pages of a list count as one
/// read.
fn key(event: &AuditEvent) -> String {
    let parts = event.action.split(['?', '&']);
    let requests: Vec<_> =
        parts.filter(|part| !part.starts_with("cursor=") && !part.starts_with("after=")).collect();
    format!("{:?}", (event.holder(), &event.source, requests, event.status, &event.details))
}

pub(super) const WINDOW: Duration = Duration::from_secs(60);

/// The maximum number of distinct rejections written per window, for each API token and for all
/// unauthenticated clients together.
const MAX_REJECTIONS: usize = 20;

/// The maximum number of events tracked per window. Duplicates of untracked events are written
/// individually.
const MAX_TRACKED: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of events written immediately, and the counts written at the end of the
    /// window.
    fn counts(kind: AuditKind, requests: &[(&str, String)]) -> (usize, Vec<u64>) {
        let mut repeats = AuditRepeats::default();
        let mut written = 0;
        for (actor, action) in requests.iter().cloned() {
            let role = (!actor.is_empty()).then_some(holdline_model::access::AccessRole::Viewer);
            let event =
                AuditEvent { kind, actor: actor.into(), role, action, ..AuditEvent::default() };
            let write = |_| {
                written += 1;
                Ok::<_, ()>(())
            };
            repeats.record(event, write).unwrap();
        }
        (written, repeats.close().map(|event| event.count).collect())
    }

    #[test]
    fn merges_pages_of_one_read_but_not_other_queries_or_changes() {
        let requests =
            ["/a", "/a?cursor=1", "/a?cursor=2", "/a?caller=1"].map(|path| ("ann", path.into()));
        assert_eq!(counts(AuditKind::Read, &requests), (2, vec![2]));
        assert_eq!(counts(AuditKind::Change, &requests), (4, vec![]));
    }

    #[test]
    fn an_unauthenticated_flood_is_counted_and_does_not_hide_other_rejections() {
        let mut requests: Vec<_> = (0..10_000).map(|n| ("", format!("/{n}"))).collect();
        requests.push(("ann", "/a".into()));
        assert_eq!(counts(AuditKind::Rejection, &requests), (21, vec![9_980]));
    }

    #[test]
    fn an_event_that_could_not_be_written_is_not_treated_as_a_duplicate() {
        let mut repeats = AuditRepeats::default();
        let read = AuditEvent { kind: AuditKind::Read, ..AuditEvent::default() };
        assert!((0..2).all(|_| repeats.record(read.clone(), |_| Err(())).is_err()));
    }
}
