//! Call capacity, shared by all engines of a node: total calls and memory, both per user, and a
//! fair share of memory per trunk and per tenant.
//!
//! Memory is estimated from the messages that a call stores. Each exists about three times: in the
//! record, in a transaction and as sent. An idle call has only its encoded record, and is charged more
//! again when it wakes. The accounting is local to the node and not replicated.
//!
//! Invariant: a call's capacity is released whenever the call is dropped.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdline_guard::{CapacityOptions, TenantQuota};
use holdline_model::limits::is_within_share;
use holdline_model::{Admission, CallRecord, LegRecord, Name, Phase};
use holdline_registrar::Registrar;
use parking_lot::Mutex;

use super::pacer::TrunkPacer;

/// The capacity accounting of a node, shared by its engines.
#[derive(Debug, Default)]
pub struct CallCapacity {
    options: CapacityOptions,
    /// The active calls, including those being set up.
    calls: AtomicUsize,
    bytes: AtomicUsize,
    /// The part of `bytes` that idle calls take.
    idle_bytes: AtomicUsize,
    /// Usage per originator. Originators without calls have no entry.
    originators: Mutex<BTreeMap<Originator, Usage>>,
    pub(crate) relocations: TrunkPacer,
    pub(crate) stranded_probes: TrunkPacer,
    pub(crate) questions: TrunkPacer,
    pub(crate) rescues: TrunkPacer,
}

/// The user, trunk or tenant that placed a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Originator {
    /// Identified by address of record.
    User(Arc<str>),
    Trunk(Name),
    /// The API requests of a tenant, and its large subscriptions. They get a fair share, like a
    /// trunk.
    Tenant(Name),
}

impl Originator {
    /// Returns the user or trunk that a call from `trunk` with this caller is charged to.
    pub(crate) fn of(users: &Registrar, trunk: &Name, from: &str) -> Self {
        match users.placed_by(trunk, from) {
            Some(user) => Self::User(user.as_str().into()),
            None => Self::Trunk(trunk.clone()),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    calls: usize,
    bytes: usize,
}

/// The capacity charged to one call, released on drop.
#[derive(Debug)]
pub(crate) struct CapacityGuard {
    capacity: Arc<CallCapacity>,
    originator: Originator,
    /// The quota of the originator's tenant, if it is metered.
    tenant: Option<Arc<TenantQuota>>,
    used: Usage,
    is_idle: bool,
}

impl CallCapacity {
    #[must_use]
    pub fn new(options: CapacityOptions) -> Self {
        Self { options, ..Self::default() }
    }

    /// Returns the number of active calls in all engines.
    pub(crate) fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    /// Returns the estimated memory of all calls, in bytes.
    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns whether the node's call memory is exhausted.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes() >= self.options.bytes.get()
    }

    /// Returns whether there is capacity for another call from `originator`.
    pub(crate) fn has_capacity(&self, originator: &Originator) -> bool {
        let all = self.bytes();
        let is_fair = match originator {
            Originator::User(_) => true,
            // Reserve the last quarter for others if this trunk holds half of the used memory.
            Originator::Trunk(_) | Originator::Tenant(_) => {
                let originators = self.originators.lock();
                let used = originators.get(originator).map_or(0, |used| used.bytes);
                all < self.options.bytes.get() / 4 * 3 || used < all / 2 || originators.len() == 1
            }
        };
        is_fair && self.fits(originator, self.options)
    }

    /// Returns whether a tenant's share of the memory allows it another call.
    pub(crate) fn has_share(&self, tenant: &TenantQuota) -> bool {
        let [_, bytes] = tenant.held();
        is_within_share(bytes, self.bytes(), self.options.bytes.get())
    }

    /// Returns whether a tenant has enlarged its admitted calls until they nearly fill the memory.
    /// Ordinary calls never count, even if a takeover has filled it.
    pub(crate) fn is_outgrown_by(&self, tenant: &TenantQuota) -> bool {
        let [calls, bytes] = tenant.held();
        let capacity = self.options.bytes.get();
        self.bytes() >= capacity - capacity / 32
            && bytes >= capacity / 2
            && bytes > calls.saturating_mul(LARGE_CALL_BYTES)
    }

    /// Like [`CallCapacity::has_capacity`], for emergency calls: they may use an extra eighth of
    /// the memory and twice the per-user limits.
    pub(crate) fn has_reserve(&self, originator: &Originator) -> bool {
        let CapacityOptions { bytes, user_calls, user_bytes } = self.options;
        let twice = |capacity: NonZeroUsize| capacity.saturating_add(capacity.get());
        let options = CapacityOptions {
            bytes: bytes.saturating_add(bytes.get() / 8),
            user_calls: twice(user_calls),
            user_bytes: twice(user_bytes),
        };
        self.fits(originator, options)
    }

    fn fits(&self, originator: &Originator, options: CapacityOptions) -> bool {
        let CapacityOptions { bytes, user_calls, user_bytes } = options;
        let used = self.originators.lock().get(originator).copied().unwrap_or_default();
        let is_user = matches!(originator, Originator::User(_));
        self.bytes() < bytes.get()
            && (!is_user || (used.calls < user_calls.get() && used.bytes < user_bytes.get()))
    }

    /// Returns a guard that charges a record to `originator` and its tenant. It starts empty.
    pub(crate) fn guard(
        self: &Arc<Self>,
        originator: Originator,
        tenant: Option<Arc<TenantQuota>>,
    ) -> CapacityGuard {
        let capacity = Arc::clone(self);
        CapacityGuard { capacity, originator, tenant, used: Usage::default(), is_idle: false }
    }
}

impl CapacityGuard {
    /// Updates the charge from the record. `passing` is the size of the call's relayed messages in
    /// bytes.
    pub(crate) fn follow(&mut self, record: &CallRecord, passing: usize) {
        let calls = usize::from(record.phase != Phase::Finished);
        self.set(Usage { calls, bytes: MACHINE_BYTES + bytes_of(record) + COPIES * passing });
    }

    /// Updates the charge for an idle call, whose record and residue take `encoded` bytes.
    pub(crate) fn set_idle(&mut self, encoded: usize) {
        self.set(Usage { calls: 1, bytes: IDLE_BYTES + encoded });
        self.capacity.idle_bytes.fetch_add(self.used.bytes, Ordering::Relaxed);
        self.is_idle = true;
    }

    /// Returns whether a peer may start a transaction in this call, which is quiet.
    ///
    /// A customer could fill the memory with idle calls, and then keep them all awake. That is stopped
    /// a quarter above the limit, which admissions alone never reach. It spares small customers, and
    /// a node that a takeover has overfilled with idle calls.
    pub(crate) fn may_stay_awake(&self) -> bool {
        let capacity = &*self.capacity;
        let limit = capacity.options.bytes.get();
        let all = capacity.bytes();
        let awake = all.saturating_sub(capacity.idle_bytes.load(Ordering::Relaxed));
        if all < limit.saturating_add(limit / 4) || awake < limit / 4 {
            return true;
        }
        let own = capacity.originators.lock().get(&self.originator).map_or(0, |used| used.bytes);
        let [_, of_tenant] = self.tenant.as_ref().map_or([0; 2], |tenant| tenant.held());
        own.max(of_tenant) < limit / 16
    }

    /// Returns the quota of the originator's tenant.
    pub(crate) fn tenant(&self) -> Option<Arc<TenantQuota>> {
        self.tenant.clone()
    }

    /// Updates the charge for a record that is not a call.
    pub(crate) fn set_bytes(&mut self, bytes: usize) {
        self.set(Usage { calls: 0, bytes });
    }

    fn set(&mut self, used: Usage) {
        let before = std::mem::replace(&mut self.used, used);
        if std::mem::take(&mut self.is_idle) {
            self.capacity.idle_bytes.fetch_sub(before.bytes, Ordering::Relaxed);
        }
        if before == used {
            return;
        }
        if before.calls != used.calls {
            self.capacity.calls.fetch_add(used.calls, Ordering::Relaxed);
            self.capacity.calls.fetch_sub(before.calls, Ordering::Relaxed);
        }
        self.capacity.bytes.fetch_add(used.bytes, Ordering::Relaxed);
        self.capacity.bytes.fetch_sub(before.bytes, Ordering::Relaxed);
        if let Some(tenant) = &self.tenant {
            tenant.replace_held([before.calls, before.bytes], [used.calls, used.bytes]);
        }
        let mut originators = self.capacity.originators.lock();
        let all = originators.entry(self.originator.clone()).or_default();
        all.calls = (all.calls + used.calls).saturating_sub(before.calls);
        all.bytes = (all.bytes + used.bytes).saturating_sub(before.bytes);
        if *all == Usage::default() {
            originators.remove(&self.originator);
        }
    }
}

impl Drop for CapacityGuard {
    fn drop(&mut self) {
        self.set(Usage::default());
    }
}

/// Returns the estimated memory of a record, in bytes.
pub(crate) fn bytes_of(record: &CallRecord) -> usize {
    let legs: usize = record.legs.iter().map(LegRecord::stored_bytes).sum();
    let sdp: usize = record.legs.iter().map(|leg| leg.sdp.local.len() + leg.sdp.remote.len()).sum();
    let negotiations = record.media.iter().flat_map(|media| &media.negotiations);
    let negotiated: usize =
        negotiations.map(holdline_model::negotiation::Negotiation::stored_bytes).sum();
    let answer = record.answer.as_ref().map_or(0, |known| known.response.len());
    let end = record.end.as_ref().map_or(0, |end| end.response.len());
    let otherwise = record.admission.redirect.as_ref().map_or(0, |left| left.len());
    let fields: usize = record.targets.iter().map(|target| target.edited_bytes()).sum();
    let children: usize = record.charged().iter().map(|party| party.child_bytes()).sum();
    let caller = record.program.iter().flat_map(|program| &program.caller);
    let headers = caller.flat_map(|caller| &caller.headers);
    let headers: usize = headers.map(|(name, value)| name.len() + value.len()).sum();
    let charged = size_of_val(record.charged()) + children + headers;
    let script = record.script().map_or(0, holdline_model::Script::stored_bytes);
    CALL_BYTES
        + script
        + charged
        + fields
        + sdp
        + negotiated
        + text_bytes(record).saturating_sub(USUAL_TEXT_BYTES)
        + COPIES * (record.invite.len() + legs + answer + end + otherwise)
}

/// Returns the size of the identifiers, URIs and routes that a record has copied from its peers.
fn text_bytes(record: &CallRecord) -> usize {
    let Admission { from, to, caller_id, call_id, from_tag, branch, .. } = &record.admission;
    let dialogs = record.legs.iter().filter_map(|leg| leg.dialog.as_deref());
    let of_dialogs = dialogs.flat_map(|dialog| {
        let texts = [&dialog.call_id, &dialog.local, &dialog.remote, &dialog.remote_target];
        texts.into_iter().chain(&dialog.route_set)
    });
    let of_targets =
        record.targets.iter().flat_map(|target| std::iter::once(&target.uri).chain(&target.routes));
    let own = [from, to, caller_id, call_id, from_tag, branch].into_iter();
    own.chain(of_dialogs).chain(of_targets).map(String::len).sum()
}

/// The approximate memory of a call that is not idle, beyond [`bytes_of`]: its state machine, the
/// state's copy of its record, and its entries in the tables of limits and traces.
const MACHINE_BYTES: usize = 4_096;

/// The approximate memory of an idle call's entries in the tables of calls, limits and traces.
const IDLE_BYTES: usize = 1_536;

/// The approximate memory of a record without its messages.
const CALL_BYTES: usize = 2_048;

/// The part of [`CALL_BYTES`] that covers [`text_bytes`].
const USUAL_TEXT_BYTES: usize = 1_024;

/// More than the average call of an ordinary tenant takes.
const LARGE_CALL_BYTES: usize = 12 << 10;

/// The approximate number of copies of each stored message.
const COPIES: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_has_one_share_of_the_memory_however_many_users_it_has() {
        let bytes = NonZeroUsize::new(900_000).unwrap();
        let capacity =
            Arc::new(CallCapacity::new(CapacityOptions { bytes, ..CapacityOptions::default() }));
        let quotas = holdline_guard::TenantQuotas::default();
        let [greedy, other] = ["greedy", "other"].map(|name| quotas.of(&name.into()));
        let mut guards = Vec::new();
        while capacity.has_share(&greedy) {
            let user = Originator::User(guards.len().to_string().into());
            let mut guard = capacity.guard(user, Some(Arc::clone(&greedy)));
            guard.set(Usage { calls: 1, bytes: 4_000 });
            guards.push(guard);
        }
        assert_eq!(guards.len(), 201);
        assert!(capacity.has_share(&other) && !capacity.is_outgrown_by(&greedy));
        guards.iter_mut().for_each(|guard| guard.set(Usage { calls: 1, bytes: 13_000 }));
        assert!(capacity.is_outgrown_by(&greedy) && !capacity.is_outgrown_by(&other));
        drop(guards);
        assert_eq!(greedy.held(), [0, 0]);
    }

    #[test]
    fn waking_calls_stops_only_for_a_large_sender_and_only_if_it_fills_the_memory() {
        let bytes = NonZeroUsize::new(1_000_000).unwrap();
        let capacity =
            Arc::new(CallCapacity::new(CapacityOptions { bytes, ..CapacityOptions::default() }));
        let idle = |trunk: &str| {
            let mut guard = capacity.guard(Originator::Trunk(trunk.into()), None);
            guard.set_idle(3_000 - IDLE_BYTES);
            guard
        };
        let small = idle("small");
        // A takeover admits any number of calls.
        let mut large: Vec<_> = (0..500).map(|_| idle("large")).collect();
        let mut woken = 0;
        for guard in &mut large {
            if guard.may_stay_awake() {
                guard.set(Usage { calls: 1, bytes: 10_000 });
                woken += 1;
            }
        }
        assert_eq!(woken, 25);
        assert!(small.may_stay_awake());
        drop((small, large));
        assert_eq!((capacity.bytes(), capacity.idle_bytes.load(Ordering::Relaxed)), (0, 0));
    }

    #[test]
    fn emergency_calls_get_a_bounded_reserve() {
        let size = |bytes| NonZeroUsize::new(bytes).unwrap();
        let options =
            CapacityOptions { bytes: size(800), user_calls: size(2), user_bytes: size(100) };
        let capacity = CallCapacity::new(options);
        let alice = Originator::User("alice".into());
        let taken = |calls, bytes| {
            capacity.originators.lock().insert(alice.clone(), Usage { calls, bytes });
            (capacity.has_capacity(&alice), capacity.has_reserve(&alice))
        };
        assert_eq!(taken(1, 50), (true, true));
        assert_eq!(taken(2, 50), (false, true));
        assert_eq!(taken(4, 50), (false, false));
        assert_eq!(taken(1, 200), (false, false));
        let one = Originator::Trunk("one".into());
        let other = Originator::Trunk("other".into());
        capacity.bytes.store(800, Ordering::Relaxed);
        assert_eq!((capacity.has_capacity(&other), capacity.has_reserve(&other)), (false, true));
        capacity.bytes.store(900, Ordering::Relaxed);
        assert!(!capacity.has_reserve(&other));
        // A trunk that holds most of the memory must leave the rest to others.
        let has_capacity = |bytes| {
            capacity.bytes.store(bytes, Ordering::Relaxed);
            capacity.originators.lock().insert(one.clone(), Usage { calls: 1, bytes });
            [&one, &other].map(|trunk| capacity.has_capacity(trunk))
        };
        assert_eq!(has_capacity(599), [true, true]);
        assert_eq!(has_capacity(600), [false, true]);
        capacity.originators.lock().remove(&alice);
        assert_eq!(has_capacity(600), [true, true], "there are no other originators");
    }
}
