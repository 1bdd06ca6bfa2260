//! Generic replicated tables: records of one type under ordered byte keys.
//!
//! To add a table, add a variant to [`Keyspace`] and implement [`Keyed`]. Storage, snapshots and
//! backups need no change. Call state does not belong here.
//!
//! Every snapshot contains these records, so each keyspace must state its bound in
//! docs/concepts/internals/storage.md. A record that stays for each past call belongs in
//! [`crate::HistoryRecord`].
//!
//! Encryption at rest covers the records but not their keys, so a key must not contain personal
//! data or secrets.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A record that is stored under a key. See [`crate::State::keyed`].
pub trait Keyed: Serialize + DeserializeOwned {
    /// The keyspace of this type. No two types may share one.
    const KEYSPACE: Keyspace;
}

/// The key range of one record type. The numbers are part of the storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Keyspace {
    /// [`crate::access::ApiToken`], by digest.
    Tokens = 0,
    /// [`crate::access::AuditLog`], under the empty key.
    AuditLog = 1,
    /// [`crate::access::AuditEntry`], by chain and sequence number.
    AuditEntries = 2,
    /// [`crate::access::AuditChain`], by name.
    AuditChains = 85,
    /// [`crate::access::AuditPosition`], by kind and sequence number.
    AuditPositions = 89,
    /// [`crate::access::AuthToken`], by tenant.
    AuthTokens = 90,
    /// [`crate::privacy::CdrErasure`], by the ID of the CDR.
    CdrErasures = 86,
    /// [`crate::privacy::TraceCutoff`], by node.
    TraceCutoffs = 87,
    /// [`crate::UserCount`], by tenant.
    UserCounts = 88,
    /// [`crate::BindingBytes`], by tenant.
    BindingBytes = 120,
    /// [`crate::deck::StoredRates`], by ID.
    Decks = 3,
    /// [`crate::deck::RatesChunk`], by ID and index.
    DeckChunks = 4,
    /// [`crate::number::NumberIndex`], under the empty key.
    NumberIndex = 30,
    /// [`crate::number::NumberPage`], by ID.
    NumberPages = 31,
    /// [`crate::number::StagedNumbers`], by the ID of the change.
    StagedNumbers = 32,
    /// [`crate::access::IdempotencyRecord`], by the hash of the key.
    IdempotencyKeys = 5,
    /// [`crate::access::IdempotencyExpiry`], by owner, newest first.
    IdempotencyExpiry = 6,
    /// [`crate::balance::LedgerEntry`], by tenant, newest first.
    Ledger = 75,
    /// [`crate::balance::TopUpNumber`], by the hash of the tenant and the key.
    TopUpKeys = 76,
    /// [`crate::ServiceHistory`], under the empty key.
    ServiceHistory = 20,
    /// [`crate::alarm::AlarmTable`], under the empty key.
    Alarms = 7,
    /// [`crate::alarm::AlarmEvent`], by scope and sequence number.
    AlarmEvents = 8,
    /// [`crate::alarm::Alarm`], by [`crate::alarm::AlarmKey::path`].
    Alerts = 9,
    /// [`crate::rejected::RejectedCounts`], by resolution and time.
    RejectedCalls = 95,
    /// [`crate::rejected::RejectedIndex`], under the empty key.
    RejectedIndex = 96,
    /// [`crate::media::MediaState`], by the ID of the call.
    Media = 100,
    /// [`crate::StandaloneRecord`], by ID.
    Standalone = 60,
    /// [`crate::TrunkRegistration`], by [`crate::RegistrationId::key`].
    TrunkRegistrations = 40,
    /// [`crate::limit::TrunkPeers`], by the name of the trunk.
    TrunkPeers = 80,
    /// [`crate::proposal::Horizon`], under the empty key.
    Horizon = 16,
    /// [`crate::proposal::RememberedReply`], by the index that the proposer had seen and the
    /// command's ID.
    Replies = 17,
    /// [`crate::delivery::WebhookTable`], under the empty key.
    Webhooks = 110,
    /// [`crate::delivery::Queue`], by [`crate::delivery::QueueId::key`].
    DeliveryQueues = 111,
    /// [`crate::delivery::Delivery`], by queue, list and number.
    Deliveries = 112,
    /// [`crate::delivery::TenantShare`], by queue, list and tenant.
    DeliveryShares = 113,
    /// [`crate::event::Event`], by [`crate::stream::EventRing::event_key`].
    Events = 50,
    /// [`crate::stream::EventRing`], by scope.
    EventRings = 51,
    /// [`crate::stream::TakeoverCursor`], by slot.
    TakeoverCursors = 52,
    /// [`crate::stream::StreamInterests`], under the empty key.
    StreamInterests = 53,
    /// [`crate::stream::PartyPrices`], by the ID of the call.
    PartyPrices = 54,
    /// [`crate::tenant::TenantRecord`], by name.
    Tenants = 130,
    /// [`crate::tenant::TenantIndex`], under the empty key.
    TenantIndex = 131,
    /// [`crate::tenant::TenantChunk`], by the ID of the import and the index.
    TenantChunks = 132,
    /// [`crate::tenant::ChunkOutline`], under the key of its chunk.
    TenantOutlines = 133,
    /// [`crate::prompt::PromptRecord`], by tenant and name.
    Prompts = 140,
    /// [`crate::prompt::PromptChunk`], by the ID of the upload and the index.
    PromptChunks = 141,
    /// [`crate::prompt::PromptIndex`], under the empty key.
    PromptIndex = 142,
    /// [`crate::recording::Manifest`], by call or conference and number.
    Manifests = 150,
    /// [`crate::recording::Listing`], by tenant and date, and once more by date alone.
    RecordingListings = 151,
    /// [`crate::recording::RecordingUsage`], by tenant.
    RecordingUsage = 152,
    /// [`crate::recording::Unfinished`], under the key of its manifest.
    UnfinishedRecordings = 153,
    /// [`crate::recording::DeletedAudio`], by place and recording.
    DeletedAudio = 154,
    /// [`crate::recording::FullTenant`], by name.
    FullTenants = 155,
    /// [`crate::recording::CatalogSize`], under the empty key.
    CatalogSize = 156,
    /// [`crate::conference::Conference`], by ID.
    Conferences = 160,
    /// [`crate::conference::ActiveConference`], by tenant and the hash of the name.
    ActiveConferences = 161,
    /// [`crate::conference::ListedConference`], by tenant, newest first.
    ListedConferences = 162,
    /// [`crate::conference::TenantConferences`], by tenant.
    TenantConferences = 163,
    /// [`crate::conference::ConferenceExpiry`], by time.
    ConferenceExpiry = 164,
    /// [`crate::replica_check::ReplicaChecks`], under the empty key.
    ReplicaChecks = 170,
    /// [`crate::ban::ManualBans`], under the empty key.
    ManualBans = 171,
    /// [`crate::isolated::IsolatedCdrs`], by node.
    IsolatedCdrs = 172,
    /// [`crate::holders::AddressHolders`], under the empty key.
    AddressHolders = 173,
    /// [`crate::user_import::UserImport`], by its ID.
    UserImports = 174,
    /// [`crate::user_import::UserChunk`], by import and index.
    UserChunks = 175,
    /// [`crate::user_import::Md5Domain`], by domain.
    Md5Domains = 176,
}

/// The result of a scan: records with their keys.
pub type KeyedRecords<R> = Vec<(Vec<u8>, R)>;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn every_keyspace_has_a_documented_bound() {
        let variants = include_str!("keyed.rs").lines().filter_map(|line| {
            let (name, number) = line.trim().strip_suffix(',')?.split_once(" = ")?;
            number.parse::<u8>().is_ok().then_some(name)
        });
        let page = include_str!("../../../docs/concepts/internals/storage.md");
        let (_, section) = page.split_once("### What a snapshot contains").unwrap();
        let rows = section.lines().take_while(|line| !line.starts_with('#'));
        let cells = rows.filter_map(|row| row.split('|').nth(2));
        let documented = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        assert_eq!(variants.collect::<BTreeSet<_>>(), documented.collect::<BTreeSet<_>>());
    }
}
