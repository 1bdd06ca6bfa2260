//! The state of a registrar: its options, its nonces and the REGISTERs in progress.

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroUsize;
use std::sync::Arc;

use holdline_model::{Aor, Millis, Name, Register, Reply, SlotId, WaitQueue, WaitReport};
use holdline_sip::digest::{Algorithms, NonceKey, NonceReplays};
use holdline_sip::message::{ReceivedRequest, Uri};

use crate::changes::RegisterChanges;
use crate::directory::{Directory, NoUsers};
use crate::options::{Domains, RegistrarOptions};
use crate::output::Registration;

/// The reserved trunk name that call records use for registered users.
pub const USERS: &str = holdline_model::Target::USERS;

/// The number of nonces tracked for replay detection. Beyond it the oldest becomes stale.
pub(crate) const MAX_NONCES: NonZeroUsize = NonZeroUsize::new(65_536).expect("it is not zero");

/// The registrar for the slots that one shard owns.
#[derive(Debug)]
pub struct Registrar {
    pub(crate) options: RegistrarOptions,
    /// The domains in `options`.
    domains: Domains,
    row_domains: Domains,
    /// The locally applied state.
    pub directory: Arc<dyn Directory>,
    pub(crate) key: NonceKey,
    pub(crate) replays: NonceReplays,
    /// REGISTERs that await their commit, by ticket. At most [`RegistrarOptions::max_pending`].
    pub(crate) pending: BTreeMap<u64, PendingRegister>,
    pub(crate) last_ticket: u64,
    /// Committed REGISTERs whose 200 waits until this node has applied them, by log index.
    pub(crate) waiting: WaitQueue<u64, CommittedRegister>,
    /// When `waiting` is checked next.
    pub(crate) poll_at: Option<Millis>,
    /// The highest log index of a REGISTER that this engine committed.
    pub(crate) last_index: u64,
    /// The highest CSeq number accepted without a commit, by address of record and Call-ID. At
    /// [`MAX_NONCES`] entries, further refreshes are committed instead.
    pub(crate) refreshed: HashMap<u128, u32>,
    pub(crate) changes: RegisterChanges,
}

/// A REGISTER that awaits its commit.
#[derive(Debug)]
pub(crate) struct PendingRegister {
    pub(crate) request: ReceivedRequest,
    /// Identifies retransmissions.
    pub(crate) request_hash: u128,
    pub(crate) command: Register,
}

/// A REGISTER that is committed but not yet applied on this node.
#[derive(Debug)]
pub(crate) struct CommittedRegister {
    pub(crate) slot: SlotId,
    pub(crate) request_hash: u128,
    pub(crate) aor: Aor,
    pub(crate) request: ReceivedRequest,
    pub(crate) outcome: Registration,
}

impl Registrar {
    /// Creates a registrar. `key` signs nonces and must be the same on all nodes.
    pub fn new(options: RegistrarOptions, key: NonceKey, directory: Arc<dyn Directory>) -> Self {
        let replays = NonceReplays::new(Millis::from(options.nonce_life).0, MAX_NONCES);
        let waiting = WaitQueue::new("registered", options.max_pending.get());
        Self {
            domains: options.indexed_domains(),
            row_domains: Domains::default(),
            options,
            directory,
            key,
            replays,
            pending: BTreeMap::new(),
            last_ticket: 0,
            waiting,
            poll_at: None,
            last_index: 0,
            refreshed: HashMap::new(),
            changes: RegisterChanges::default(),
        }
    }

    /// Replaces the options. Existing bindings keep their lifetimes, and the queue of responses
    /// keeps its limit.
    pub fn set_options(&mut self, now: Millis, options: &RegistrarOptions) {
        self.replays.set_bounds(now, Millis::from(options.nonce_life).0, MAX_NONCES);
        if self.options != *options {
            self.options.clone_from(options);
            self.domains = options.indexed_domains();
        }
    }

    /// Replaces the domains of the tenants' rows.
    pub fn set_row_domains(&mut self, domains: Domains) {
        self.row_domains = domains;
    }

    /// Returns the domains of the document, in its order.
    pub fn document_domains(&self) -> impl Iterator<Item = &str> {
        self.options.domains.iter().map(String::as_str)
    }

    /// Returns the digest algorithms of a domain in any case, or `None` if we do not serve it.
    pub fn algorithms(&self, domain: &str) -> Option<&Algorithms> {
        if domain.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return self.algorithms(&domain.to_ascii_lowercase());
        }
        let own = self.domains.get(domain).or_else(|| self.row_domains.get(domain))?;
        Some(own.as_ref().unwrap_or(&self.options.algorithms))
    }

    /// Returns whether we serve a domain, ignoring case.
    pub(crate) fn is_local(&self, domain: &str) -> bool {
        self.algorithms(domain).is_some()
    }

    /// Returns whether any domain is served.
    pub fn is_enabled(&self) -> bool {
        !self.domains.is_empty() || !self.row_domains.is_empty()
    }

    /// Returns the limits on the number of subscriptions.
    pub const fn subscription_bounds(&self) -> holdline_model::SubscriptionBounds {
        self.options.subscriptions
    }

    /// Returns the duration granted to a SUBSCRIBE with this Expires value.
    pub fn subscription_time(&self, seconds: Option<u32>) -> std::time::Duration {
        let requested = seconds.map(|seconds| std::time::Duration::from_secs(seconds.into()));
        requested.unwrap_or(self.options.default_expires()).min(self.options.max_expires)
    }

    /// Returns the number of responses that wait for their entry to be applied.
    pub const fn unapplied(&self) -> usize {
        self.waiting.len()
    }

    /// Returns what happened in the queue of those responses since the previous call.
    pub const fn wait_report(&mut self) -> WaitReport {
        self.waiting.report()
    }

    /// Returns when the waiting responses are checked next.
    pub const fn next_timer(&self) -> Option<Millis> {
        self.poll_at
    }

    /// Returns whether this node has applied every REGISTER that this engine committed.
    pub(crate) fn is_current(&self) -> bool {
        self.directory.applied() >= self.last_index
    }

    /// Creates a registrar that serves no domain.
    pub fn none() -> Self {
        Self::new(RegistrarOptions::default(), NonceKey::new([0; 32]), Arc::new(NoUsers::default()))
    }

    /// Returns the address of record for a URI in one of our domains.
    pub fn local_aor(&self, uri: &str) -> Option<Aor> {
        let uri = Uri::parse(uri).ok().filter(Uri::is_sip)?;
        if !self.is_local(uri.host) {
            return None;
        }
        Aor::new(uri.user?, uri.host).ok()
    }

    /// Returns the calling user, if the call came from a user rather than a trunk.
    pub fn placed_by(&self, trunk: &Name, from: &str) -> Option<Aor> {
        if trunk.as_str() == USERS { self.local_aor(from) } else { None }
    }

    /// Returns the tenant of the user that a URI names, if that user exists.
    pub fn tenant_of(&self, uri: &str) -> Option<Name> {
        let user = self.directory.user(&self.local_aor(uri)?);
        // The directory has already logged any read error.
        user.ok().flatten().map(|user| user.tenant)
    }

    /// Drops the REGISTERs of a lost slot. Their retransmissions reach the new owner.
    pub fn lost(&mut self, slot: SlotId) {
        self.pending.retain(|_, pending| pending.command.slot != slot);
        self.waiting.take_if(|_, waiting| waiting.slot == slot);
    }

    /// Handles the outcome of a commit while suspended. No response is sent, and the pending entry
    /// is removed so that the device's retransmission is not absorbed.
    pub fn decided_while_suspended(&mut self, ticket: u64, reply: Option<&Reply>) {
        self.pending.remove(&ticket);
        self.track_index(reply);
    }

    /// Records the log index that this node must apply before it is current.
    pub(crate) fn track_index(&mut self, reply: Option<&Reply>) {
        if let Some(Reply::At(index)) = reply {
            self.last_index = self.last_index.max(*index);
        }
    }
}
