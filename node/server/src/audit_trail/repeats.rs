//! Rate limiting of the audit log, as syslog's "last message repeated": within a window the first of equal reads
//! or refusals is written at once, and the others as one entry with their count at its end. PURE.

use std::collections::BTreeMap;
use std::time::Duration;

use holdline_model::access::{AuditEvent, AuditKind};

/// What was written in this window.
#[derive(Debug, Default)]
pub(super) struct AuditRepeats {
    /// The last repetition of each, with their count.
    written: BTreeMap<String, Option<AuditEvent>>,
    /// By token, strangers as one: how many refusals were written, and the last of those beyond.
    rejections: BTreeMap<String, (usize, Option<AuditEvent>)>,
}

impl AuditRepeats {
    /// Has an event written, or counts it.
    pub(super) fn record<E>(
        &mut self,
        mut event: AuditEvent,
        write: impl FnOnce(AuditEvent) -> Result<(), E>,
    ) -> Result<(), E> {
        if event.kind == AuditKind::Change {
            return write(event);
        }
        let key = key(&event);
        if let Some(repeated) = self.written.get_mut(&key) {
            count(repeated, event);
            return Ok(());
        }
        if event.kind == AuditKind::Rejection {
            let (written, overflow) = self.rejections.entry(event.actor.clone()).or_default();
            if *written == MAX_REJECTIONS {
                event.details =
                    vec!["too many rejected requests to list; this is the most recent one".to_owned()];
                count(overflow, event);
                return Ok(());
            }
            *written += 1;
        }
        write(event)?;
        if self.written.len() < MAX_TRACKED {
            self.written.insert(key, None);
        }
        Ok(())
    }

    /// Ends the window: what was only counted.
    pub(super) fn close(&mut self) -> impl Iterator<Item = AuditEvent> + use<> {
        let Self { written, rejections } = std::mem::take(self);
        written.into_values().chain(rejections.into_values().map(|(_, overflow)| overflow)).flatten()
    }
}

fn count(sum: &mut Option<AuditEvent>, event: AuditEvent) {
    *sum = Some(AuditEvent { count: sum.as_ref().map_or(0, |sum| sum.count) + 1, ..event });
}

/// The pages of one list are one read.
fn key(event: &AuditEvent) -> String {
    let parts = event.action.split(['?', '&']);
    let requests: Vec<_> =
        parts.filter(|it| !it.starts_with("cursor=") && !it.starts_with("after=")).collect();
    format!("{:?}", (&event.actor, &event.source, requests, event.status, &event.details))
}

pub(super) const WINDOW: Duration = Duration::from_secs(60);

/// Different refusals that are written in a window, for each token and for all strangers together.
const MAX_REJECTIONS: usize = 20;

/// Events whose repetitions are known as such; those of others are written each.
const MAX_TRACKED: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    /// The counts of what is written at once, and at the window's end.
    fn counts(kind: AuditKind, requests: &[(&str, String)]) -> (usize, Vec<u64>) {
        let (mut repeats, mut written) = (AuditRepeats::default(), 0);
        for (actor, action) in requests.iter().cloned() {
            let event = AuditEvent { kind, actor: actor.into(), action, ..AuditEvent::default() };
            let write = |_| {
                written += 1;
                Ok::<_, ()>(())
            };
            repeats.record(event, write).unwrap();
        }
        (written, repeats.close().map(|event| event.count).collect())
    }

    #[test]
    fn pages_are_one_read_other_questions_are_not_and_changes_never() {
        let requests =
            ["/a", "/a?cursor=1", "/a?cursor=2", "/a?caller=1"].map(|it| ("ann", it.into()));
        assert_eq!(counts(AuditKind::Read, &requests), (2, vec![2]));
        assert_eq!(counts(AuditKind::Change, &requests), (4, vec![]));
    }

    #[test]
    fn a_flood_of_strangers_is_counted_and_hides_no_token_s_refusal() {
        let mut requests: Vec<_> = (0..10_000).map(|n| ("", format!("/{n}"))).collect();
        requests.push(("ann", "/a".into()));
        assert_eq!(counts(AuditKind::Rejection, &requests), (21, vec![9_980]));
    }

    #[test]
    fn what_could_not_be_written_has_no_repetitions() {
        let mut repeats = AuditRepeats::default();
        let read = AuditEvent { kind: AuditKind::Read, ..AuditEvent::default() };
        assert!((0..2).all(|_| repeats.record(read.clone(), |_| Err(())).is_err()));
    }
}
