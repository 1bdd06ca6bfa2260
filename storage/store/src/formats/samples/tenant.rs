//! Samples of the rows of tenants, and of the commands that change them.

use std::collections::BTreeMap;

use holdline_model::limit::Capacity;
use holdline_model::tenant::*;
use holdline_model::{Command, Millis, Money, Name};

fn limits() -> TenantLimits {
    TenantLimits {
        capacity: Capacity { cps: Some(1), channels: Some(2) },
        api_requests_per_second: Some(3),
        api_burst: Some(4),
        prepaid: Some(false),
        credit_limit: Some(Money::ONE),
        daily_limit: Some(Money::ONE + Money::ONE),
        low_balance: Some(Money::ZERO),
        sell_deck: Some("retail".into()),
        currency: "EUR".parse().ok(),
    }
}

pub(crate) fn profiles() -> BTreeMap<Name, ProfileTerms> {
    let trunk = Capacity { cps: Some(5), channels: Some(6) };
    [("small".into(), ProfileTerms { limits: limits(), trunk })].into()
}

pub(crate) fn record() -> TenantRecord {
    let terms = TenantTerms {
        profile: Some("small".into()),
        limits: limits(),
        trunks: vec![("acme-pbx".into(), Capacity { cps: Some(7), channels: None })],
        webhooks: super::delivery::filters(),
    };
    TenantRecord { name: "acme".into(), version: 9, text: "# t".to_owned(), terms }
}

fn edits() -> Vec<TenantEdit> {
    vec![TenantEdit::Put(record()), TenantEdit::Remove("gone".into())]
}

pub(crate) fn records() -> (TenantRecord, TenantIndex, TenantChunk, ChunkOutline) {
    let index = TenantIndex {
        revision: 9,
        staged: vec![StagedTenants { change: 7, chunks: 3, moved: Some(1), touched_at: Millis(5) }],
        imported_profiles: [("small".into(), 2)].into(),
        finished: vec![6],
    };
    let outline = ChunkOutline(edits().iter().map(TenantEdit::outline).collect());
    (record(), index, TenantChunk(edits()), outline)
}

pub(super) fn commands() -> [(&'static str, Command); 5] {
    let basis = TenantBasis { revision: 8, config_version: 4 };
    let at = Millis(5);
    [
        ("change_tenants", TenantCommand::Change { basis, edits: edits(), at }),
        ("stage_tenants", TenantCommand::Stage { change: 7, index: 2, edits: edits(), at }),
        ("commit_tenants", TenantCommand::Commit { change: 7, chunks: 3, basis, at }),
        ("continue_tenants", TenantCommand::Continue { change: 7, at }),
        ("discard_tenants", TenantCommand::Discard { change: 7 }),
    ]
    .map(|(name, command)| (name, Command::Tenant(Box::new(command))))
}
