//! Closed-loop writers. Each proposes a registration, which every node decodes, applies and stores,
//! and waits for the reply before proposing the next.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_codec as codec;
use holdline_model::{
    Aor, Binding, BindingChange, Command, Epoch, Flow, Ha1, Millis, PutUser, Register,
    RegisterBounds, Reply, SlotId, UserRecord,
};
use holdline_raft::RaftHandle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::report::Sample;
use crate::rig::WARM_UP_SECONDS;

/// The line that marks the end of the warm-up.
pub(super) const STARTED: &str = "started";

static NEXT_REQUEST: AtomicU64 = AtomicU64::new(1);

/// Runs the writers. Prints [`STARTED`], and then a JSON array with the number of proposals and the
/// [`Sample`].
pub(super) async fn run(raft: &RaftHandle, writers: u32, seconds: u64, bytes: usize) -> Result<()> {
    for writer in 0..writers {
        let record = UserRecord {
            aor: aor(writer)?,
            tenant: "default".into(),
            ha1: Ha1 { md5: [1; 16], sha256: [2; 32] },
            login_ha1: Vec::new(),
            max_bindings: None,
            changed_at: Millis(1),
        };
        propose(raft, &Command::PutUser(Box::new(PutUser { record, replace: true }))).await?;
    }
    let start = Instant::now() + Duration::from_secs(WARM_UP_SECONDS.into());
    let end = start + Duration::from_secs(seconds);
    let mut tasks = JoinSet::new();
    for writer in 0..writers {
        let raft = raft.clone();
        tasks.spawn(async move {
            let mut times = Vec::new();
            while Instant::now() < end {
                let command = register(writer, bytes)?;
                let sent = Instant::now();
                propose(&raft, &command).await?;
                if sent >= start {
                    times.push(sent.elapsed());
                }
            }
            anyhow::Ok(times)
        });
    }
    sleep_until(start).await;
    writeln!(io::stdout(), "{STARTED}")?;
    let mut times = Vec::new();
    while let Some(finished) = tasks.join_next().await {
        times.extend(finished??);
    }
    ensure!(!times.is_empty(), "no proposal was committed");
    let mut sample = Sample::default();
    sample.add("throughput", "proposals/s", times.len() as f64 / seconds as f64);
    sample.add_latency("commit", &times);
    Ok(writeln!(io::stdout(), "{}", serde_json::to_string(&(times.len(), sample))?)?)
}

async fn propose(raft: &RaftHandle, command: &Command) -> Result<()> {
    let reply = raft.propose(command).await.context("a proposal failed")?;
    ensure!(!matches!(reply, Reply::Rejected(_)), "a proposal was rejected: {reply:?}");
    Ok(())
}

fn aor(writer: u32) -> Result<Aor> {
    Ok(Aor::new(&format!("writer{writer}"), "bench.test")?)
}

/// Returns a command that replaces the writer's binding, padded to about `bytes` when encoded.
fn register(writer: u32, bytes: usize) -> Result<Command> {
    let request = NEXT_REQUEST.fetch_add(1, Ordering::Relaxed);
    let unpadded = codec::encode_command(&command(writer, request, 0)?)?.len();
    command(writer, request, bytes.saturating_sub(unpadded))
}

fn command(writer: u32, request: u64, padding: usize) -> Result<Command> {
    let cseq = u32::try_from(request)?;
    let at = Millis(1_000);
    let address = ([127, 0, 0, 1], 5060).into();
    let binding = Binding {
        key: "one".to_owned(),
        contact: format!("sip:writer{writer}@192.0.2.1;{}", "x".repeat(padding / 2)),
        q: 1_000,
        path: vec![format!("<sip:192.0.2.2;lr;{}>", "x".repeat(padding.div_ceil(2)))],
        instance: None,
        reg_id: None,
        push: None,
        call_id: "bench".to_owned(),
        cseq,
        flow: Flow::udp(address, address),
        at,
        granted_s: 600,
        until: Millis(600_000_000),
    };
    Ok(Command::Register(Box::new(Register {
        aor: aor(writer)?,
        slot: SlotId(0),
        epoch: Epoch(1),
        at,
        request: u128::from(request),
        call_id: "bench".to_owned(),
        cseq,
        changes: vec![BindingChange::Put(Box::new(binding))],
        bounds: RegisterBounds { per_aor: 1, replace_oldest: true, total: 1_000_000 },
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposals_have_the_requested_size() {
        for bytes in [300, 500, 1_000] {
            let encoded = codec::encode_command(&register(7, bytes).unwrap()).unwrap().len();
            assert!(encoded.abs_diff(bytes) <= 4, "{encoded}");
        }
    }
}
