//! The interface between the HTTP layer and the cluster.
//!
//! The server implements [`ClusterApi`] over the replicated state and Raft; tests implement it in
//! memory. It returns stored records and status structs. The handlers turn them into JSON, and
//! [`super::health`] evaluates them.

mod access;
mod alarm;
mod backup;
mod cdrs;
mod config;
mod consistency;
mod deck;
mod diagnostics;
mod error;
mod key;
mod limits;
mod plan;
mod protection;
mod query;
mod routes;
mod stats;
mod status;
mod traces;

use async_trait::async_trait;
use holdline_model::{
    Aor, CallId, CallRecord, Cdr, CdrId, ClockReading, LocationRecord, Millis, Name, NodeId,
    SlotRecord, UserRecord,
};
use holdline_storage::CdrQuery;

use holdline_raft::{ChangedMembership, Founded, InitError, MemberChange};

pub use access::AccessApi;
pub use alarm::AlarmApi;
pub use backup::{BackupApi, BackupStream};
pub use cdrs::CdrApi;
pub use config::{ConfigApi, ConfigOutcome, ConfigRevision, NewConfig};
pub use consistency::ConsistencyApi;
pub use deck::{ActiveDeck, ActiveDecks, DeckApi, DeckUpload, ImportedRates};
pub use diagnostics::{Checkup, DiagnosticsApi, DiagnosticsError, TestCallOrder};
pub use error::ClusterApiError;
pub use key::{KeyApi, KeyError, KeyStatus};
pub use limits::LimitStatus;
pub use plan::{ConfigChange, Dependents, PlanContext, check_confirmation};
pub use protection::{BanRequest, ProtectionApi, ProtectionStatus};
pub use query::{CallFilter, CallQuery, Page};
pub use routes::RouteApi;
pub use stats::StatsApi;
pub use status::{
    ClusterStatus, ListenerStatus, LocalStatus, LostMessages, MemberChangeStatus, MemberStatus,
    NOT_RESOLVED_YET, NodeCertificate, RoundTrip, TimerTuning, TrunkStatus, farthest,
};
pub use traces::TraceApi;

/// Reads and changes the cluster through one node.
///
/// All state is replicated, so every node can serve every request; reads may lag behind the leader
/// by the amount that [`LocalStatus`] reports. All methods are cancel-safe: a cancelled write is
/// either proposed in full or not at all. Implementations keep blocking reads off the async
/// threads.
#[async_trait]
pub trait ClusterApi:
    AccessApi
    + AlarmApi
    + ProtectionApi
    + CdrApi
    + ConfigApi
    + DeckApi
    + StatsApi
    + DiagnosticsApi
    + RouteApi
    + BackupApi
    + TraceApi
    + ConsistencyApi
    + KeyApi
    + Send
    + Sync
    + 'static
{
    /// Returns this node's status from memory, without disk or network I/O. Used by probes.
    fn local(&self) -> LocalStatus;

    /// Returns the status of the whole cluster.
    async fn cluster(&self) -> Result<ClusterStatus, ClusterApiError>;

    /// Returns up to `query.limit` calls, ordered by id. A page may be short although `next` is
    /// set, because the number of records scanned is bounded too.
    async fn calls(&self, query: &CallQuery) -> Result<Page<CallRecord, CallId>, ClusterApiError>;

    /// Returns a call and its slot, or `None` if it never existed or its tombstone has expired.
    async fn call(
        &self,
        call: CallId,
    ) -> Result<Option<(CallRecord, Option<SlotRecord>)>, ClusterApiError>;

    /// Returns a page of CDRs in log order. Pages may be short, as with [`ClusterApi::calls`].
    async fn cdrs(&self, query: &CdrQuery) -> Result<Page<Cdr, CdrId>, ClusterApiError>;

    /// Returns all slots, ordered by id.
    async fn slots(&self) -> Result<Vec<SlotRecord>, ClusterApiError>;

    /// Requests that the call's owner hang up both legs. Returns once the owner has the request,
    /// which is before the call has ended.
    async fn hang_up(&self, call: CallId) -> Result<(), ClusterApiError>;

    /// Reads this node's clock.
    fn clock(&self) -> ClockReading;

    /// Returns the time in UTC.
    fn now(&self) -> Millis {
        self.clock().utc()
    }

    /// Returns a page of users, ordered by address of record.
    async fn users(
        &self,
        after: Option<Aor>,
        limit: usize,
    ) -> Result<Page<UserRecord, Aor>, ClusterApiError>;

    /// Returns one user.
    async fn user(&self, aor: Aor) -> Result<Option<UserRecord>, ClusterApiError>;

    /// Commits a user with the current time, and returns the log index.
    async fn put_user(&self, record: UserRecord, replace: bool) -> Result<u64, ClusterApiError>;

    /// Removes a user and its bindings, and returns the log index.
    async fn remove_user(&self, aor: Aor) -> Result<u64, ClusterApiError>;

    /// Returns a page of registrations, ordered by address of record. It may include expired
    /// bindings.
    async fn registrations(
        &self,
        after: Option<Aor>,
        limit: usize,
    ) -> Result<Page<LocationRecord, Aor>, ClusterApiError>;

    /// Returns one user's registration. It may include expired bindings.
    async fn registration(&self, aor: Aor) -> Result<Option<LocationRecord>, ClusterApiError>;

    /// Removes the user's binding with this key, or all its bindings, and returns how many were
    /// removed.
    async fn remove_bindings(&self, aor: Aor, key: Option<String>) -> Result<u32, ClusterApiError>;

    /// Returns the limits and their current usage.
    async fn limits(&self) -> Result<LimitStatus, ClusterApiError>;

    /// Commits that buckets are full: of a class and those beneath it, of a set, or all; returns the
    /// index of that entry.
    async fn reset_limits(&self, class: Option<Name>) -> Result<u64, ClusterApiError>;

    /// Starts or stops draining a node, and returns the log index. The leader moves the slots
    /// afterwards.
    async fn set_draining(&self, node: NodeId, draining: bool) -> Result<u64, ClusterApiError>;

    /// Founds a cluster of this node and the other configured members. With `force`, a minority of
    /// them may be unreachable.
    async fn init_cluster(&self, force: bool) -> Result<Founded, InitError>;

    /// Changes the membership through the leader. Returns once the change and its slot moves are
    /// committed.
    async fn change_members(
        &self,
        change: MemberChange,
    ) -> Result<ChangedMembership, ClusterApiError>;

    /// Returns the SIP listeners of all nodes.
    fn listeners(&self) -> Vec<ListenerStatus>;

    /// Returns this node's certificates, chain by chain, each leaf certificate first.
    fn certificates(&self) -> Vec<NodeCertificate>;

    /// Returns the status of each configured trunk as seen by this node, in configuration order.
    async fn trunks(&self) -> Result<Vec<TrunkStatus>, ClusterApiError>;

    /// Enables or disables a trunk, and waits for the members to follow. Returns the log index, and
    /// the members that did not confirm in time.
    async fn set_trunk(
        &self,
        trunk: &Name,
        enabled: bool,
    ) -> Result<(u64, Vec<NodeId>), ClusterApiError>;
}
