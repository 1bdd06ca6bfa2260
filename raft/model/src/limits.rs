//! Bounds on the replicated state. Every node must use the same values, so they are part of the
//! storage format.

/// The default number of slots of a new cluster.
pub const DEFAULT_SLOTS: u16 = 64;

/// The maximum number of slots.
pub const MAX_SLOTS: u16 = 4096;

/// How long the tombstone of a finished call is kept to answer retransmissions, in milliseconds (64
/// × T1, RFC 3261 Timers H and J).
pub const TOMBSTONE_MS: u64 = 32_000;

/// The maximum number of tombstones that one log entry removes. It is more than an entry can create,
/// so expiry keeps up with any call rate.
pub const MAX_EXPIRED_CALLS: usize = 2 * MAX_BATCH_COMMANDS;

/// The maximum number of addresses of record, or of events, that one command expires.
pub const SWEEP_LIMIT: usize = 4096;

/// The interval of [`crate::Command::InService`] while there are active calls, in milliseconds.
pub const IN_SERVICE_MS: u64 = 1_000;

/// A longer interruption of service is an outage, in milliseconds. The value exceeds
/// [`IN_SERVICE_MS`] plus an election and a takeover.
pub const OUTAGE_MS: u64 = 3_000;

/// The number of SIP addresses that are remembered from a node's earlier runs.
pub const MAX_FORMER_ADDRESSES: usize = 64;

/// The number of outages that are remembered.
pub const MAX_OUTAGES: usize = 16;

/// The number of rejected copies of its INVITE that a call remembers.
pub const MAX_MERGED: usize = 8;

/// The number of owners in a slot's history, from which CDRs take the owners of a call.
pub const SLOT_HISTORY: usize = 32;

/// The maximum number of targets of one call.
pub const MAX_TARGETS: usize = 16;

/// The maximum number of answers of one call that are billed without being connected. Further ones
/// are hung up without a CDR.
pub const MAX_BILLED_ANSWERS: usize = 8 * MAX_TARGETS;

/// The maximum length of the text of a cause in a script, a CDR or an event, in bytes.
pub const MAX_CAUSE_BYTES: usize = 512;

/// The maximum length of a Call-ID, URI or number in a CDR, an event or a trace summary, in bytes.
pub const MAX_STORED_TEXT_BYTES: usize = 256;

/// The maximum number of consecutive redirects.
pub const MAX_REDIRECTS: u8 = 5;

/// The maximum number of listeners with an advertised address in one call record.
pub const MAX_ADVERTISED: usize = 32;

/// The maximum number of header fields added, removed or replaced for one target.
pub const MAX_TARGET_FIELDS: usize = 128;

/// The maximum size of a SIP message in a log entry, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 65_535;

/// The maximum number of reliable provisional responses in one call.
pub const MAX_RELIABLE: usize = 16;

/// The maximum number of consecutive re-INVITEs that the switch sends on a leg by itself. It ends
/// the exchange between two peers that change their SDP in every answer.
pub const MAX_OFFERS: u8 = 4;

/// How far the CSeq numbers of relayed requests may get ahead of the committed record. A successor
/// numbers its own requests above this margin.
pub const CSEQ_AHEAD: u32 = 1_000;

/// The maximum number of commands in one Raft entry.
pub const MAX_BATCH_COMMANDS: usize = 1024;

/// The maximum total size of the encoded commands in one Raft entry.
pub const MAX_BATCH_BYTES: usize = 4 << 20;

/// The maximum size of an address of record.
pub const MAX_AOR_BYTES: usize = 255;

/// The maximum number of bindings per address of record, regardless of configuration.
pub const MAX_BINDINGS_PER_AOR: usize = 32;

/// The maximum size of a binding's contact, key, instance ID, Path value or Call-ID.
pub const MAX_BINDING_TEXT_BYTES: usize = 1024;

/// The maximum number of Path values in a binding.
pub const MAX_PATH_VALUES: usize = 8;

/// The maximum number of previous contacts kept per address of record.
pub const MAX_FORMER_CONTACTS: usize = 16;

/// The number of recent REGISTER requests remembered per address of record, to detect duplicates.
pub const MAX_REMEMBERED_REQUESTS: usize = 8;

/// The maximum number of subscriptions in a cluster, regardless of configuration.
pub const MAX_SUBSCRIPTIONS: u32 = 500_000;

/// The maximum number of subscriptions to the dialogs of one user. Each costs a commit and a NOTIFY
/// whenever a call of that user changes.
pub const MAX_WATCHERS: u32 = 1_000;

/// How long a relayed subscription is kept without a refresh at most, in seconds: one week.
pub const MAX_SUBSCRIPTION_S: u32 = 7 * 24 * 3_600;

/// The maximum number of MESSAGE and NOTIFY requests outside a dialog that are in progress, or were
/// completed within [`TOMBSTONE_MS`].
pub const MAX_REQUESTS: u32 = 30_000;

/// Like [`MAX_REQUESTS`], for the senders of one tenant.
pub const MAX_TENANT_REQUESTS: u32 = 10_000;

/// Like [`MAX_REQUESTS`], for one user.
pub const MAX_USER_REQUESTS: u32 = 200;

/// The maximum number of users in a cluster.
pub const MAX_USERS: u64 = 1_000_000;

/// The maximum number of bindings in a cluster, regardless of configuration.
pub const MAX_BINDINGS: u64 = 2_000_000;
/// The maximum number of rate limit classes.
pub const MAX_LIMIT_CLASSES: usize = 1_024;

/// The maximum number of per-key limits.
pub const MAX_PER_KEY_LIMITS: usize = 64;

/// The maximum number of concurrent call limits.
pub const MAX_CONCURRENT_LIMITS: usize = 256;

/// The maximum total number of items in the lists of one [`crate::limit::Match`].
pub const MAX_LIMIT_MATCHES: usize = 256;

/// The number of leading bytes of a name or number that limits compare.
pub const MAX_LIMIT_TEXT: usize = 64;

/// The maximum number of per-key buckets. Further keys share one bucket per limit, which limits
/// them more strictly, never less.
pub const MAX_LIMIT_BUCKETS: usize = 4_000_000;

/// The maximum number of remembered rejections. Each is kept for [`TOMBSTONE_MS`].
pub const MAX_LIMIT_REJECTIONS: usize = 65_536;

/// The most that one entry may advance the clock of the buckets, in milliseconds. A larger jump is
/// treated as a stepped clock.
pub const LIMIT_STEP_MS: u64 = 5_000;

/// The interval at which the leader advances the clock of idle buckets, in milliseconds.
pub const LIMIT_TICK_MS: u64 = 1_000;

/// The maximum number of fraud rules. Each is evaluated for every call.
pub const MAX_FRAUD_RULES: usize = 64;

/// The maximum number of fraud counters of one tenant. For further users, only active calls count.
pub const MAX_FRAUD_COUNTERS: usize = 100_000;

/// The maximum number of suspended users of one tenant. A fraud rule then suspends the tenant.
pub const MAX_SUSPENDED_USERS: usize = 1_000;

/// The maximum size of the reason for a suspension.
pub const MAX_SUSPENSION_REASON_BYTES: usize = 256;

/// The maximum number of logins in one [`crate::limit::LoginReport`].
pub const MAX_REPORTED_LOGINS: usize = 1_024;

/// The number of addresses that are remembered for a trunk that authenticates by digest.
pub const MAX_TRUNK_PEERS: usize = 16;

/// The maximum number of disabled trunks.
pub const MAX_DISABLED_TRUNKS: usize = 4096;

/// The maximum size of a name, such as that of a trunk.
pub const MAX_NAME_BYTES: usize = 64;

/// The maximum size of the cluster configuration.
pub const MAX_CONFIG_BYTES: usize = 384 << 10;

/// The maximum size of a configuration version's author or comment.
pub const MAX_CONFIG_NOTE_BYTES: usize = 1024;

/// The number of configuration versions kept.
pub const MAX_CONFIG_VERSIONS: u64 = 64;

/// The maximum number of joined, expected and removed nodes in the roster.
pub const MAX_ROSTER: usize = 256;

/// The maximum number of cluster members, including learners.
pub const MAX_MEMBERS: usize = 15;
/// The default CDR retention in milliseconds: 90 days.
pub const DEFAULT_CDR_KEEP_MS: u64 = 90 * 24 * 3_600 * 1_000;

/// The minimum CDR retention in milliseconds: one minute.
pub const MIN_CDR_KEEP_MS: u64 = 60_000;

/// How long a shorter CDR retention waits before it takes effect, in milliseconds: one day.
pub const RETENTION_GRACE_MS: u64 = 24 * 3_600 * 1_000;

/// The maximum number of CDR consumers.
pub const MAX_CDR_CONSUMERS: usize = 64;

/// The maximum number of configured sinks, and of removed ones whose cursors are remembered.
pub const MAX_SINKS: usize = 16;

/// The maximum number of lost ranges of CDRs that the cluster records.
pub const MAX_LOST_CDR_RANGES: usize = 128;

/// Returns whether a tenant that holds `held` of a pool may take more. It may hold eight times what
/// is still free (the dynamic thresholds of Choudhury and Hahne), so it is limited only when the
/// pool is nearly full, and several greedy tenants still leave capacity for one that holds little.
#[must_use]
pub const fn is_within_share(held: usize, used: usize, capacity: usize) -> bool {
    held <= capacity.saturating_sub(used).saturating_mul(8)
}

/// The maximum size of one staged part of a rate deck, a prompt or the number table. It is small
/// because commands for calls queue behind it.
pub const STAGED_BYTES: usize = 32 << 10;

/// What has been staged and not activated is dropped after this many milliseconds without a change.
pub const STAGED_ABANDONED_MS: u64 = 10 * 60_000;

/// The leader discards an import of numbers, users or tenants that has staged nothing for this long.
pub const STAGED_IDLE_MS: u64 = 60_000;
