//! The golden file of commands, records, keys, snapshots and backups.

use holdline_golden::Golden;
use holdline_limit::{LimitRecord, TableChange};
use holdline_model::{self as model, CallId, CdrId, GroupId, Keyed, Millis, Name, NodeId, SlotId};
use holdline_model::{access, alarm, balance, conference, deck, delivery, number, privacy};
use holdline_model::{prompt, proposal, recording, rejected, stream, tenant};

use crate::backup::BackupHeader;
use crate::engine::Table;
use crate::log::{self, PurgedMark};
use crate::snapshot::SnapshotHeader;
use crate::tables::cdr_index::IndexProgress;
use crate::tables::{CdrBatch, binding_ends, calls, cdrs, limits, locations, meta};
use crate::tables::{nodes, slots, users};

const GROUP: GroupId = GroupId(0x0102);

#[test]
fn golden_file_is_current() {
    let mut golden = Golden::new("storage");
    golden.binary::<model::Command>("command");
    golden.binary::<model::Reply>("reply");
    golden.binary::<PurgedMark>("log/purged");
    golden.binary::<SnapshotHeader>("snapshot/header");
    golden.binary::<u64>("snapshot/installing");
    golden.binary::<[u64; Table::ALL.len()]>("snapshot/footer");
    golden.binary::<BackupHeader>("backup/header");
    golden.binary::<CdrBatch>("backup/history");
    add_records(&mut golden);
    add_keyed_records(&mut golden);
    add_table_keys(&mut golden);
    add_limit_keys(&mut golden);
    add_keyed_keys(&mut golden);
    golden.check();
}

fn add_records(golden: &mut Golden) {
    golden.binary::<model::CallRecord>("calls");
    golden.binary::<model::HistoryRecord>("cdrs");
    golden.binary::<TableChange>("limits");
    golden.binary::<model::LocationRecord>("locations");
    golden.binary::<model::NodeRecord>("nodes");
    golden.binary::<model::SlotRecord>("slots");
    golden.binary::<model::UserRecord>("users");
    golden.binary::<model::ClusterRecord>("meta/cluster");
    golden.binary::<model::RegistrarTotals>("meta/registrar");
    golden.binary::<model::DisabledTrunks>("meta/disabled-trunks");
    golden.binary::<model::CdrRetention>("meta/retention");
    golden.binary::<model::Format>("meta/format");
    golden.binary::<model::ConfigVersion>("meta/configuration");
    golden.binary::<(u64, access::AuditEvent)>("vote/audit-spool");
    golden.binary::<(u64, model::Cdr)>("vote/cdr-spool");
    golden.binary::<IndexProgress>("cdr-index/progress");
    golden.binary::<Vec<model::CdrRange>>("cdr-index/gaps");
    golden.binary::<CdrId>("cdr-index/reclaimed");
}

fn keyed<R: Keyed>(golden: &mut Golden) {
    golden.binary::<R>(&format!("keyspace/{}", R::KEYSPACE as u8));
}

fn add_keyed_records(golden: &mut Golden) {
    keyed::<access::ApiToken>(golden);
    keyed::<access::AuditChain>(golden);
    keyed::<access::AuditEntry>(golden);
    keyed::<access::AuditLog>(golden);
    keyed::<access::AuditPosition>(golden);
    keyed::<access::AuthToken>(golden);
    keyed::<access::IdempotencyExpiry>(golden);
    keyed::<access::IdempotencyRecord>(golden);
    keyed::<alarm::Alarm>(golden);
    keyed::<alarm::AlarmEvent>(golden);
    keyed::<alarm::AlarmTable>(golden);
    keyed::<balance::LedgerEntry>(golden);
    keyed::<balance::TopUpNumber>(golden);
    keyed::<conference::ActiveConference>(golden);
    keyed::<conference::Conference>(golden);
    keyed::<conference::ConferenceExpiry>(golden);
    keyed::<conference::ListedConference>(golden);
    keyed::<conference::TenantConferences>(golden);
    keyed::<deck::RatesChunk>(golden);
    keyed::<deck::StoredRates>(golden);
    keyed::<delivery::Delivery>(golden);
    keyed::<delivery::Queue>(golden);
    keyed::<delivery::TenantShare>(golden);
    keyed::<delivery::WebhookTable>(golden);
    keyed::<model::BindingBytes>(golden);
    keyed::<model::ServiceHistory>(golden);
    keyed::<model::StandaloneRecord>(golden);
    keyed::<model::TrunkRegistration>(golden);
    keyed::<model::UserCount>(golden);
    keyed::<model::ban::ManualBans>(golden);
    keyed::<model::holders::AddressHolders>(golden);
    keyed::<model::user_import::UserImport>(golden);
    keyed::<model::user_import::UserChunk>(golden);
    keyed::<model::user_import::Md5Domain>(golden);
    keyed::<model::isolated::IsolatedCdrs>(golden);
    keyed::<model::event::Event>(golden);
    keyed::<model::limit::TrunkPeers>(golden);
    keyed::<model::media::MediaState>(golden);
    keyed::<model::replica_check::ReplicaChecks>(golden);
    keyed::<number::NumberIndex>(golden);
    keyed::<number::NumberPage>(golden);
    keyed::<number::StagedNumbers>(golden);
    keyed::<privacy::CdrErasure>(golden);
    keyed::<privacy::TraceCutoff>(golden);
    keyed::<prompt::PromptChunk>(golden);
    keyed::<prompt::PromptIndex>(golden);
    keyed::<prompt::PromptRecord>(golden);
    keyed::<proposal::Horizon>(golden);
    keyed::<proposal::RememberedReply>(golden);
    keyed::<recording::CatalogSize>(golden);
    keyed::<recording::DeletedAudio>(golden);
    keyed::<recording::FullTenant>(golden);
    keyed::<recording::Listing>(golden);
    keyed::<recording::Manifest>(golden);
    keyed::<recording::RecordingUsage>(golden);
    keyed::<recording::Unfinished>(golden);
    keyed::<rejected::RejectedCounts>(golden);
    keyed::<rejected::RejectedIndex>(golden);
    keyed::<stream::EventRing>(golden);
    keyed::<stream::PartyPrices>(golden);
    keyed::<stream::StreamInterests>(golden);
    keyed::<stream::TakeoverCursor>(golden);
    keyed::<tenant::ChunkOutline>(golden);
    keyed::<tenant::TenantChunk>(golden);
    keyed::<tenant::TenantIndex>(golden);
    keyed::<tenant::TenantRecord>(golden);
}

fn add_table_keys(golden: &mut Golden) {
    golden.encoding("key/calls", |call: CallId| calls::key(GROUP, call));
    golden.encoding("key/cdrs", |id: CdrId| cdrs::key(GROUP, id));
    golden.encoding("key/nodes", |node: NodeId| nodes::key(GROUP, node));
    golden.encoding("key/slots", |slot: SlotId| slots::key(GROUP, slot));
    golden.encoding("key/users", |aor| users::key(GROUP, &aor));
    golden.encoding("key/locations", |aor| locations::key(GROUP, &aor));
    golden.encoding("key/binding-ends", |aor| binding_ends::key(GROUP, Millis(3), &aor));
    // The tests in `log/keys.rs` pin the keys of the log.
    for (label, key) in [
        ("meta/applied", meta::applied_key(GROUP)),
        ("meta/membership", meta::membership_key(GROUP)),
        ("meta/cluster", meta::cluster_key(GROUP)),
        ("meta/registrar", meta::registrar_key(GROUP)),
        ("meta/disabled-trunks", meta::disabled_trunks_key(GROUP)),
        ("meta/retention", meta::cdr_retention_key(GROUP)),
        ("meta/format", meta::format_key(GROUP)),
        ("meta/configuration", meta::config_key(GROUP, 3)),
        ("meta/keyspace", meta::keyspace(GROUP, 3)),
        ("vote/audit-spool", log::spool_key(GROUP, log::SpoolKind::Audit, 3)),
        ("vote/cdr-spool", log::spool_key(GROUP, log::SpoolKind::Cdrs, 3)),
        ("vote/rollup", log::rollup_key(GROUP, 3, 4)),
    ] {
        golden.bytes(&format!("key/{label}"), &key);
    }
}

fn add_limit_keys(golden: &mut Golden) {
    let key = |record: LimitRecord| limits::key(GROUP, &record);
    golden.bytes("key/limits/settings", &key(LimitRecord::Settings));
    golden.bytes("key/limits/levels", &key(LimitRecord::Levels));
    golden.bytes("key/limits/trunks", &key(LimitRecord::Trunks));
    golden.bytes("key/limits/tenants", &key(LimitRecord::Tenants));
    golden.encoding("key/limits/bucket", |bucket| key(LimitRecord::Bucket(bucket)));
    golden.encoding("key/limits/lease", |lease| key(LimitRecord::Lease(lease)));
    golden.encoding("key/limits/account", |tenant| key(LimitRecord::Account(tenant)));
    golden.encoding("key/limits/rejection", |digest| key(LimitRecord::Rejection(digest)));
    golden.encoding("key/limits/suspension", |customer| key(LimitRecord::Suspension(customer)));
    golden.encoding("key/limits/fraud", |counter| key(LimitRecord::Fraud(counter)));
    golden.encoding("key/limits/port", |socket| key(LimitRecord::Port(socket)));
}

/// Adds the keys that [`Keyed`] records have within their keyspaces.
fn add_keyed_keys(golden: &mut Golden) {
    let acme = Name::from("acme");
    golden.bytes("key/audit-entry", &access::AuditEntry::key("chain", 3));
    golden.encoding("key/audit-position", |kind| access::AuditPosition::key(kind, 3));
    golden.encoding("key/alarm-event", |scope: alarm::AlarmScope| scope.event_key(3));
    golden.encoding("key/queue", |queue: delivery::QueueId| queue.key());
    for list in [delivery::List::Pending, delivery::List::Dead] {
        golden.encoding("key/delivery", |queue: delivery::QueueId| queue.key_of(list, 3));
    }
    golden.encoding("key/deck-chunk", |id: deck::RatesId| id.chunk_key(3));
    golden.encoding("key/number-page", number::PageId::key);
    golden.encoding("key/cdr-erasure", privacy::CdrErasure::key);
    golden.bytes("key/prompt", &prompt::PromptRecord::key("acme", "greeting"));
    golden.encoding("key/prompt-chunk", |prompt: prompt::PromptRecord| prompt.chunk_key(3));
    golden.bytes("key/ledger", &balance::LedgerEntry::key("acme", 3));
    golden.encoding("key/top-up", |top_up| balance::TopUpNumber::key(&top_up));
    golden.encoding("key/conference", conference::Conference::key);
    golden.bytes("key/active-conference", &conference::ActiveConference::key(&acme, "room"));
    golden.bytes("key/listed-conference", &conference::ListedConference::key(&acme, 3));
    golden.bytes("key/tenant-conferences", &conference::TenantConferences::key(&acme));
    golden.encoding("key/conference-expiry", conference::ConferenceExpiry::key);
    golden.encoding("key/media", model::media::MediaState::key);
    golden.encoding("key/trunk-registration", |id: model::RegistrationId| id.key());
    golden.encoding("key/manifest", recording::RecordingId::key);
    for tenant in [None, Some((&acme, 3))] {
        let prefix = recording::Listing::prefix(tenant);
        golden.encoding("key/listing", |id| recording::Listing::key(&prefix, Millis(4), Some(id)));
    }
    golden.encoding("key/deleted-audio", |audio: recording::DeletedAudio| audio.key());
    for resolution in model::Resolution::ALL {
        golden.bytes("key/rejected", &rejected::RejectedCounts::key(resolution, Millis(3)));
    }
    golden.encoding("key/standalone", model::StandaloneRecord::key);
    for scope in [None, Some(acme)] {
        golden.bytes("key/event-ring", &stream::EventRing::key(&scope));
    }
    golden.encoding("key/event", |ring: stream::EventRing| ring.event_key(3));
    golden.encoding("key/party-prices", stream::PartyPrices::key);
    golden.bytes("key/tenant-chunk", &tenant::TenantChunk::key(3, 4));
}
