//! Imports users during faults, through any node.
//!
//! Invariant: at the end, each import has added all its users or none.

use futures::FutureExt as _;
use holdline_control::user_imports;
use holdline_model::user_import::{ImportedUser, UserChunk};
use holdline_model::{Aor, Format, Ha1, Millis, UserRecord};

use crate::host::Host;

const EVERY_MS: u64 = 2_300;
const ROUNDS: u64 = 32;
const CHUNKS: u64 = 4;

fn users(round: u64) -> impl Iterator<Item = Aor> {
    (0..CHUNKS).filter_map(move |chunk| format!("u{round}-{chunk}@imported.test").parse().ok())
}

/// Starts an import if one is due.
pub(crate) fn start(hosts: &[Host], now_ms: u64) {
    let round = now_ms / EVERY_MS;
    let chunk = |aor| {
        let ha1 = Ha1 { md5: [1; 16], sha256: [2; 32] };
        let record = UserRecord {
            aor,
            tenant: "default".into(),
            ha1,
            login_ha1: Vec::new(),
            max_bindings: None,
            changed_at: Millis(0),
        };
        UserChunk(vec![ImportedUser { record, replace: false, is_md5_only: false }])
    };
    if now_ms.is_multiple_of(EVERY_MS)
        && round < ROUNDS
        && let Some(host) = hosts.get(usize::try_from(round).unwrap_or(0) % hosts.len())
        && let Some(started) = host.started()
        && started.raft.state().format() >= Format::V2
    {
        let parts = users(round).map(chunk).collect();
        // Any step may fail during a fault.
        host.spawn(
            async move { user_imports::commit(&started.control.replica, round, parts).await }
                .map(drop),
        );
    }
}

/// Returns a description if the node has only a part of an import.
pub(crate) fn partial(host: &Host) -> Option<String> {
    let state = host.started()?.raft.state();
    let count =
        |round| users(round).filter(|aor| matches!(state.user(aor), Ok(Some(_)))).count() as u64;
    let round = (0..ROUNDS).find(|round| count(*round) % CHUNKS != 0)?;
    Some(format!("{}: import {round} has added {} of {CHUNKS} users", host.id, count(round)))
}
