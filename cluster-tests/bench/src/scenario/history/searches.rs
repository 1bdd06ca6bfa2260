//! Times searches in the synthetic CDRs, and verifies their results.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_api::{self as api, CdrView, CdrsQuery};
use holdline_cluster_tests::cluster::Admin;
use holdline_model::hash::mix;
use serde_json::json;
use tokio::time::Instant;

use super::archive::{Archive, COMMON_CALLER, COMMON_TENANT};
use crate::report::Sample;
use crate::scenario::Recorder;

/// How often each kind of search runs, each time for another CDR.
const REPEATS: u64 = 20;
/// A search ends when it has this many CDRs, or has reached the end.
const PAGE: usize = 100;
/// The number of CDRs in a searched time range.
const RANGE: u64 = 50;
const TIMEOUT: Duration = Duration::from_secs(120);

/// What a search must return.
#[derive(Debug)]
enum Expected {
    /// The CDR that the search was derived from, among few others.
    It,
    /// Exactly the [`RANGE`] CDRs that start with it.
    Range,
    /// At least this many CDRs, each of which contains this text.
    AtLeast(usize, String),
    Nothing,
}

pub(super) async fn run(
    admin: &Admin,
    archive: &Archive,
    recorder: &mut Recorder<'_>,
) -> Result<()> {
    let admin = admin.with_timeout(TIMEOUT);
    for (kind, (name, ..)) in searches(archive, 0).into_iter().enumerate() {
        let mut times = Vec::new();
        for repeat in 0..REPEATS {
            let n = mix(repeat * 100 + kind as u64) % (archive.count - RANGE);
            let (_, query, expected) = searches(archive, n).swap_remove(kind);
            let start = Instant::now();
            let found =
                search(&admin, &query).await.with_context(|| format!("cannot search by {name}"))?;
            times.push(start.elapsed());
            let count = found.len();
            ensure!(
                expected.is(n, &found),
                "{query:?} returned {count} CDRs, but {expected:?} was expected for CDR {}",
                Archive::id(n)
            );
        }
        let mut sample = Sample::default();
        sample.add_latency("search", &times);
        recorder.record(&json!({ "cdrs": archive.count, "search": name }), &sample);
    }
    Ok(())
}

/// Returns each kind of search, derived from CDR `n`.
fn searches(archive: &Archive, n: u64) -> Vec<(&'static str, CdrsQuery, Expected)> {
    let cdr = archive.cdr(n);
    let time = |n: u64| Some(archive.ended_at(n).0.to_string());
    let text = |text: &str| Some(text.to_owned());
    let newest = || CdrsQuery { reverse: true, limit: Some(PAGE), ..CdrsQuery::default() };
    let tenant = |name: &str| format!("\"{name}\"");
    let rare = (n..)
        .map(|n| archive.cdr(n % archive.count).tenant)
        .find(|name| name.as_str() != COMMON_TENANT);
    let rare = rare.unwrap_or_else(|| cdr.tenant.clone());
    vec![
        ("rare number", CdrsQuery { number: text(cdr.callee()), ..newest() }, Expected::It),
        (
            "common number",
            CdrsQuery { number: text(COMMON_CALLER), ..newest() },
            Expected::AtLeast(PAGE, COMMON_CALLER.to_owned()),
        ),
        (
            "unknown number",
            CdrsQuery { number: text(&format!("+999{n}")), ..newest() },
            Expected::Nothing,
        ),
        ("Call-ID", CdrsQuery { call_id: text(&cdr.caller_call_id), ..newest() }, Expected::It),
        (
            "rare tenant",
            CdrsQuery { tenant: text(rare.as_str()), ..newest() },
            Expected::AtLeast(1, tenant(rare.as_str())),
        ),
        (
            "common tenant",
            CdrsQuery { tenant: text(COMMON_TENANT), ..newest() },
            Expected::AtLeast(PAGE, tenant(COMMON_TENANT)),
        ),
        (
            "time range",
            CdrsQuery { from: time(n), to: time(n + RANGE), reverse: false, ..newest() },
            Expected::Range,
        ),
        (
            "tenant and time range",
            CdrsQuery {
                tenant: text(cdr.tenant.as_str()),
                from: time(n),
                to: time(n + RANGE),
                ..newest()
            },
            Expected::It,
        ),
    ]
}

async fn search(admin: &Admin, query: &CdrsQuery) -> Result<Vec<CdrView>> {
    let start = Instant::now();
    let mut query = query.clone();
    let mut found = Vec::new();
    loop {
        let page = admin.fetch(api::list_cdrs(&query)).await?;
        found.extend(page.items);
        if page.next.is_none() || found.len() >= PAGE {
            return Ok(found);
        }
        ensure!(start.elapsed() < TIMEOUT, "it has not ended after {TIMEOUT:?}");
        query.cursor = page.next;
    }
}

impl Expected {
    fn is(&self, n: u64, found: &[CdrView]) -> bool {
        let mut ids = found.iter().map(|cdr| cdr.id);
        match self {
            Self::It => found.len() <= RANGE as usize && ids.any(|id| id == Archive::id(n)),
            Self::Range => ids.eq((n..n + RANGE).map(Archive::id)),
            Self::AtLeast(count, text) => {
                found.len() >= *count
                    && found.iter().all(|cdr| json!(cdr).to_string().contains(text))
            }
            Self::Nothing => found.is_empty(),
        }
    }
}
