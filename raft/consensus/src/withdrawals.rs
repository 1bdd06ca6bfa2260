//! What was revoked or erased after a backup, and must not come back with it.
//!
//! The store that the restore replaces knows that. Without it, nothing shows which tokens were revoked, so all expire.

use holdline_model::access::{AccessCommand, ApiToken};
use holdline_model::alarm::AlarmEvent;
use holdline_model::conference::Conference;
use holdline_model::delivery::Delivery;
use holdline_model::event::Event;
use holdline_model::privacy::{CdrErasure, StoredCopy, erase_alarm, erase_conference, erase_event};
use holdline_model::recording::Manifest;
use holdline_model::{CdrId, Keyed, Millis};
use holdline_storage::{StateError, StateReader};

/// Returns the commands that make every valid token expire at `at`.
pub(crate) fn suspensions(
    backup: &StateReader,
    at: Millis,
) -> Result<Vec<AccessCommand>, StateError> {
    select(backup, |_, token: ApiToken| {
        let replaces = Some(token.digest);
        Ok((!token.has_expired(at)).then_some(AccessCommand::PutToken {
            token: ApiToken { expires_at: Some(at), ..token },
            replaces,
        }))
    })
}

/// Returns the commands that repeat the revocations and erasures of `later`. The backup's CDRs end before `end`.
pub(crate) fn repetitions(
    backup: &StateReader,
    later: &StateReader,
    end: CdrId,
) -> Result<Vec<AccessCommand>, StateError> {
    let mut commands = select(backup, |key, token: ApiToken| {
        Ok(match later.keyed::<ApiToken>(&key)? {
            None => Some(AccessCommand::RevokeToken(token.digest)),
            Some(renewed) if renewed == token => None,
            Some(renewed) => {
                Some(AccessCommand::PutToken { token: renewed, replaces: Some(token.digest) })
            }
        })
    })?;
    let cdrs = select(later, |key, erasure: CdrErasure| {
        Ok((erasure.id < end && backup.keyed(&key)? != Some(erasure)).then_some(erasure))
    })?;
    let mut copies = select(backup, |key, manifest: Manifest| {
        Ok(later.keyed::<Manifest>(&key)?.is_none().then_some(StoredCopy::Recording(manifest.id)))
    })?;
    copies.extend(erased(backup, later, erase_event, |key, _: Event| StoredCopy::Event(key))?);
    copies.extend(erased(backup, later, erase_conference, |_, conference: Conference| {
        StoredCopy::Conference(conference.id)
    })?);
    let erase = |event: &mut AlarmEvent| erase_alarm(&mut event.alarm);
    copies.extend(erased(backup, later, erase, |key, _| StoredCopy::AlarmEvent(key))?);
    let erase = |delivery: &mut Delivery| erase_event(&mut delivery.event);
    copies.extend(erased(backup, later, erase, |key, _| StoredCopy::Delivery(key))?);
    for cdrs in cdrs.chunks(CdrErasure::MAX_PER_COMMAND) {
        commands.push(AccessCommand::Erase { cdrs: cdrs.to_vec(), copies: Vec::new() });
    }
    for copies in copies.chunks(CdrErasure::MAX_PER_COMMAND) {
        commands.push(AccessCommand::Erase { cdrs: Vec::new(), copies: copies.to_vec() });
    }
    Ok(commands)
}

/// Returns the records of the backup that are erased in `later`.
fn erased<R: Keyed + Clone + PartialEq>(
    backup: &StateReader,
    later: &StateReader,
    erase: impl Fn(&mut R),
    copy: impl Fn(Vec<u8>, R) -> StoredCopy,
) -> Result<Vec<StoredCopy>, StateError> {
    let is_erased = |record: &R| {
        let mut erased = record.clone();
        erase(&mut erased);
        erased == *record
    };
    select(backup, |key, record: R| {
        let is_due = !is_erased(&record) && later.keyed(&key)?.as_ref().is_some_and(is_erased);
        Ok(is_due.then(|| copy(key, record)))
    })
}

/// Maps all records of a type. There may be millions, so only one page is in memory at a time.
fn select<R: Keyed, T>(
    state: &StateReader,
    pick: impl Fn(Vec<u8>, R) -> Result<Option<T>, StateError>,
) -> Result<Vec<T>, StateError> {
    let mut picked = Vec::new();
    let mut from = Vec::new();
    loop {
        let page = state.scan_keyed::<R>(&from, PAGE)?;
        let Some((last, _)) = page.last() else { return Ok(picked) };
        from = [&last[..], &[0]].concat();
        for (key, record) in page {
            picked.extend(pick(key, record)?);
        }
    }
}

const PAGE: usize = 1_000;
