//! The registrar (RFC 3261 section 10): authenticates the users of our domains and stores their
//! bindings.
//!
//! | module | purpose |
//! |---|---|
//! | `options` | domains, timeouts and limits |
//! | `directory` | read access to users and bindings |
//! | `authenticate` | digest authentication |
//! | `request` | parsing a REGISTER |
//! | `register` | executing a REGISTER |
//! | `changes` | per-user rate limit on binding changes |
//! | `locate` | the location service |
//!
//! An address of record hashes to a slot, and only that slot's owner handles its REGISTERs. A
//! change to a binding is committed before the 200 is sent. A binding is committed for 1.5 times
//! the granted interval, so a refresh that changes nothing and ends within that time needs no
//! commit.
//!
//! Invariant: a 200 never grants a binding beyond its committed lifetime.
//!
//! Invariant: an unauthenticated request leaves no state.

mod authenticate;
mod changes;
mod directory;
mod locate;
mod options;
mod register;
mod request;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use holdline_model::{Millis, Name, Reply};
use holdline_sip::digest::{NonceKey, NonceReplays};

use crate::call::ReceivedRequest;
use crate::event::Registration;
use crate::{CallOptions, Undecided};

pub(crate) use authenticate::{ChallengeScope, CheckedRequest, CredentialVerdict, hash_request};
pub use directory::{Directory, NoUsers, Unreadable};
pub(crate) use locate::LocatedUri;
pub use options::RegistrarOptions;
pub(crate) use request::thousandths;

/// The reserved trunk name that call records use for registered users.
pub const USERS: &str = "users";

/// The registrar state of an engine.
#[derive(Debug)]
pub(crate) struct Registrar {
    pub(crate) options: RegistrarOptions,
    pub(crate) directory: Arc<dyn Directory>,
    key: NonceKey,
    replays: NonceReplays,
    /// REGISTERs that await their commit, by ticket. At most [`RegistrarOptions::max_pending`].
    pending: BTreeMap<u64, PendingRegister>,
    last_ticket: u64,
    /// Committed REGISTERs whose 200 waits until this node has applied them. At most
    /// [`RegistrarOptions::max_pending`].
    waiting: Vec<CommittedRegister>,
    /// When `waiting` is checked next.
    poll_at: Option<Millis>,
    /// The highest log index of a REGISTER that this engine committed.
    last_index: u64,
    /// The highest CSeq number accepted without a commit, by address of record and Call-ID. At
    /// [`RegistrarOptions::max_nonces`] entries, further refreshes are committed instead.
    refreshed: HashMap<u128, u32>,
    changes: changes::RegisterChanges,
}

/// A REGISTER that awaits its commit.
#[derive(Debug)]
struct PendingRegister {
    request: ReceivedRequest,
    /// Identifies retransmissions.
    request_hash: u128,
    command: holdline_model::Register,
}

/// A REGISTER that is committed but not yet applied on this node.
#[derive(Debug)]
struct CommittedRegister {
    index: u64,
    slot: holdline_model::SlotId,
    request_hash: u128,
    aor: holdline_model::Aor,
    request: ReceivedRequest,
    outcome: Registration,
}

/// How often the applied index is polled while responses wait for it.
const POLL_INTERVAL_MS: u64 = 5;

impl crate::CallEngine {
    /// Replaces the call and registrar options. Running timers and existing bindings keep their
    /// deadlines. `pop`, `max_calls` and `max_tombstones` are specific to the node and stay
    /// unchanged.
    pub fn set_options(&mut self, now: Millis, calls: &CallOptions, registrar: &RegistrarOptions) {
        let CallOptions { pop, max_calls, max_tombstones, .. } = self.env.options.clone();
        self.env.options = CallOptions { pop, max_calls, max_tombstones, ..calls.clone() };
        let life_ms = Millis::from(registrar.nonce_life).0;
        self.registrar.replays.set_bounds(now, life_ms, registrar.max_nonces);
        self.registrar.options.clone_from(registrar);
    }
}

impl Registrar {
    pub(crate) fn new(
        options: RegistrarOptions,
        key: NonceKey,
        directory: Arc<dyn Directory>,
    ) -> Self {
        let replays = NonceReplays::new(Millis::from(options.nonce_life).0, options.max_nonces);
        Self {
            options,
            directory,
            key,
            replays,
            pending: BTreeMap::new(),
            last_ticket: 0,
            waiting: Vec::new(),
            poll_at: None,
            last_index: 0,
            refreshed: HashMap::new(),
            changes: changes::RegisterChanges::default(),
        }
    }

    /// Returns the number of responses that wait for their entry to be applied.
    pub(crate) const fn unapplied(&self) -> usize {
        self.waiting.len()
    }

    /// Returns when the waiting responses are checked next.
    pub(crate) const fn next_timer(&self) -> Option<Millis> {
        self.poll_at
    }

    /// Returns whether this node has applied every REGISTER that this engine committed.
    fn is_current(&self) -> bool {
        self.directory.applied() >= self.last_index
    }

    /// Creates a registrar that serves no domain.
    pub(crate) fn none() -> Self {
        Self::new(RegistrarOptions::default(), NonceKey::new([0; 32]), Arc::new(NoUsers::default()))
    }

    /// Returns the address of record for a URI in one of our domains.
    pub(crate) fn local_aor(&self, uri: &str) -> Option<holdline_model::Aor> {
        request::local_aor(uri, &self.options)
    }

    /// Returns the calling user, if the call came from a user rather than a trunk.
    pub(crate) fn placed_by(&self, trunk: &Name, from: &str) -> Option<holdline_model::Aor> {
        if trunk.as_str() == USERS { self.local_aor(from) } else { None }
    }

    /// Returns the tenant of the user that a URI names, if that user exists.
    pub(crate) fn tenant_of(&self, uri: &str) -> Option<Name> {
        let user = self.directory.user(&self.local_aor(uri)?);
        // The directory has already logged any read error.
        user.ok().flatten().map(|user| user.tenant)
    }

    /// Drops the REGISTERs of a lost slot. Their retransmissions reach the new owner.
    pub(crate) fn lost(&mut self, slot: holdline_model::SlotId) {
        self.pending.retain(|_, pending| pending.command.slot != slot);
        self.waiting.retain(|waiting| waiting.slot != slot);
    }

    /// Handles the outcome of a commit while suspended. No response is sent, and the pending entry
    /// is removed so that the device's retransmission is not absorbed.
    pub(crate) fn decided_while_suspended(
        &mut self,
        ticket: u64,
        outcome: &Result<Reply, Undecided>,
    ) {
        self.pending.remove(&ticket);
        self.track_index(outcome);
    }

    /// Records the log index that this node must apply before it is current.
    fn track_index(&mut self, outcome: &Result<Reply, Undecided>) {
        if let Ok(Reply::At(index)) = outcome {
            self.last_index = self.last_index.max(*index);
        }
    }
}
