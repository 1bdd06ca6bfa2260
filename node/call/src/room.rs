//! Room for calls on a node, whichever of its engines owns them: how much memory they take in all, how many
//! calls and how much memory each user has, and how much memory each trunk.
//!
//! What counts are the messages that a call keeps: each is there about three times, in the record, in a transaction
//! and in what went out. Not replicated: each node guards itself.
//!
//! Invariant: what a call takes is given back when its machine is dropped, however that comes.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;

use holdline_model::{CallRecord, Name, Phase};
use parking_lot::Mutex;

/// How much room there is. [`RoomOptions::default`] is the one set of defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoomOptions {
    /// Memory of all calls, in bytes; when it is full, new calls get 503.
    pub bytes: NonZeroUsize,
    /// Calls that one user has placed and that are up or being set up; more get 503, but for emergencies.
    pub user_calls: NonZeroUsize,
    /// Memory of one user's calls, in bytes; the same.
    pub user_bytes: NonZeroUsize,
}

impl Default for RoomOptions {
    fn default() -> Self {
        let size = |bytes| NonZeroUsize::new(bytes).unwrap_or(NonZeroUsize::MIN);
        Self { bytes: size(1 << 30), user_calls: size(100), user_bytes: size(8 << 20) }
    }
}

/// The room of a node, shared by its engines.
#[derive(Debug, Default)]
pub struct CallRoom {
    options: RoomOptions,
    bytes: AtomicUsize,
    /// Without those that have no calls.
    placers: Mutex<BTreeMap<CallPlacer, UsedRoom>>,
}

/// Who has placed a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CallPlacer {
    /// By address of record.
    User(Arc<str>),
    Trunk(Name),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct UsedRoom {
    calls: usize,
    bytes: usize,
}

/// What one call takes.
#[derive(Debug)]
pub(crate) struct TakenRoom {
    room: Arc<CallRoom>,
    placer: CallPlacer,
    used: UsedRoom,
}

impl CallRoom {
    /// Nothing is taken.
    #[must_use]
    pub fn new(options: RoomOptions) -> Self {
        Self { options, ..Self::default() }
    }

    /// Memory that calls take, in bytes.
    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether another call of somebody fits in.
    pub(crate) fn has_room(&self, placer: &CallPlacer) -> bool {
        let all = self.bytes();
        let is_fair = match placer {
            CallPlacer::User(_) => true,
            // The last quarter is for the others, if there are any.
            CallPlacer::Trunk(_) => {
                let placers = self.placers.lock();
                let used = placers.get(placer).map_or(0, |used| used.bytes);
                all < self.options.bytes.get() / 4 * 3 || used < all / 2 || placers.len() == 1
            }
        };
        is_fair && self.fits(placer, self.options)
    }

    /// The same for a call for help, which finds room when others do not: up to a reserve.
    pub(crate) fn has_reserve(&self, placer: &CallPlacer) -> bool {
        let RoomOptions { bytes, user_calls, user_bytes } = self.options;
        let twice = |room: NonZeroUsize| room.saturating_add(room.get());
        let options = RoomOptions {
            bytes: bytes.saturating_add(bytes.get() / 8),
            user_calls: twice(user_calls),
            user_bytes: twice(user_bytes),
        };
        self.fits(placer, options)
    }

    fn fits(&self, placer: &CallPlacer, options: RoomOptions) -> bool {
        let RoomOptions { bytes, user_calls, user_bytes } = options;
        let used = self.placers.lock().get(placer).copied().unwrap_or_default();
        let is_user = matches!(placer, CallPlacer::User(_));
        self.bytes() < bytes.get()
            && (!is_user || (used.calls < user_calls.get() && used.bytes < user_bytes.get()))
    }

    /// Notes a call.
    pub(crate) fn take(self: &Arc<Self>, placer: CallPlacer, record: &CallRecord) -> TakenRoom {
        let mut taken = TakenRoom { room: Arc::clone(self), placer, used: UsedRoom::default() };
        taken.follow(record, 0);
        taken
    }
}

impl TakenRoom {
    /// The call has gone on; `passing`: bytes of what goes through it.
    pub(crate) fn follow(&mut self, record: &CallRecord, passing: usize) {
        let calls = usize::from(record.phase != Phase::Finished);
        self.set(UsedRoom { calls, bytes: bytes_of(record) + COPIES * passing });
    }

    /// Whether more may go through.
    pub(crate) fn is_full(&self) -> bool {
        self.room.bytes() >= self.room.options.bytes.get()
    }

    fn set(&mut self, used: UsedRoom) {
        let before = std::mem::replace(&mut self.used, used);
        if before == used {
            return;
        }
        self.room.bytes.fetch_add(used.bytes, Ordering::Relaxed);
        self.room.bytes.fetch_sub(before.bytes, Ordering::Relaxed);
        let mut placers = self.room.placers.lock();
        let all = placers.entry(self.placer.clone()).or_default();
        all.calls = (all.calls + used.calls).saturating_sub(before.calls);
        all.bytes = (all.bytes + used.bytes).saturating_sub(before.bytes);
        if *all == UsedRoom::default() {
            placers.remove(&self.placer);
        }
    }
}

impl Drop for TakenRoom {
    fn drop(&mut self) {
        self.set(UsedRoom::default());
    }
}

fn bytes_of(record: &CallRecord) -> usize {
    let early: usize = record.early.iter().map(|early| early.response.len()).sum();
    let answer = record.answer.as_ref().map_or(0, |known| known.response.len() + known.ack.len());
    let end = record.end.as_ref().map_or(0, |end| end.response.len());
    let session = record.session.as_ref().map_or(0, |session| {
        let changes = session.reinvite.iter().chain(&session.before);
        let changes: usize = changes.map(|change| change.request.len()).sum();
        let reliable: usize = session.reliable.iter().map(|known| known.response.len()).sum();
        changes + reliable
    });
    let otherwise = record.admission.redirect.as_ref().map_or(0, |left| left.len());
    let fields: usize = record.targets.iter().map(|it| it.edited_bytes()).sum();
    CALL_BYTES
        + fields
        + COPIES * (record.invite.len() + early + answer + end + session + otherwise)
}

/// What a call takes besides its messages, about.
const CALL_BYTES: usize = 2_048;

/// How often each message is kept.
const COPIES: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_for_help_find_room_when_others_do_not_but_not_without_end() {
        let size = |bytes| NonZeroUsize::new(bytes).unwrap();
        let options = RoomOptions { bytes: size(800), user_calls: size(2), user_bytes: size(100) };
        let room = CallRoom::new(options);
        let alice = CallPlacer::User("alice".into());
        let taken = |calls, bytes| {
            room.placers.lock().insert(alice.clone(), UsedRoom { calls, bytes });
            (room.has_room(&alice), room.has_reserve(&alice))
        };
        assert_eq!(taken(1, 50), (true, true));
        assert_eq!(taken(2, 50), (false, true));
        assert_eq!(taken(4, 50), (false, false));
        assert_eq!(taken(1, 200), (false, false));
        let (one, other) = (CallPlacer::Trunk("one".into()), CallPlacer::Trunk("other".into()));
        room.bytes.store(800, Ordering::Relaxed);
        assert_eq!((room.has_room(&other), room.has_reserve(&other)), (false, true));
        room.bytes.store(900, Ordering::Relaxed);
        assert!(!room.has_reserve(&other));
        // One that has taken most of it leaves the rest to the others.
        let has_room = |bytes| {
            room.bytes.store(bytes, Ordering::Relaxed);
            room.placers.lock().insert(one.clone(), UsedRoom { calls: 1, bytes });
            [&one, &other].map(|trunk| room.has_room(trunk))
        };
        assert_eq!(has_room(599), [true, true]);
        assert_eq!(has_room(600), [false, true]);
        room.placers.lock().remove(&alice);
        assert_eq!(has_room(600), [true, true], "there are no others");
    }
}
