//! The media workload: records the relay addresses in the parties' SDP, and the relays' sockets.

use std::time::Duration;

use holdline_cluster_tests::sockets::udp_sockets;
use holdline_cluster_tests::ua::{Entry, Kind, UaMethod, Way};
use tokio::time::Instant;

use crate::fact::{MediaLeg, MediaSockets, RelaySockets};
use crate::world::World;

/// How long the relays may lag behind a converged cluster. They report once a second.
const SETTLE_LIMIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);
const SESSIONS: &str = "holdline_media_sessions";

/// Records the sockets of all relays, once they are as expected or `SETTLE_LIMIT` has passed.
///
/// # Errors
/// Fails if a node does not respond, or if the sockets of its relay cannot be listed.
pub async fn sample_media(world: &World, is_final: bool) -> anyhow::Result<()> {
    let deadline = Instant::now() + SETTLE_LIMIT;
    loop {
        let began = world.recorder.nanos(Instant::now());
        let mut relays = Vec::new();
        for process in world.cluster.nodes() {
            let node = process.id;
            let metrics = world.cluster.admin(process.id).metrics().await?;
            #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count")]
            let sessions = metrics.has(SESSIONS).then(|| metrics.sum(SESSIONS, &[]) as u64);
            let mut bound = Vec::new();
            for worker in process.relay_pids() {
                bound.extend(
                    udp_sockets(worker)?.iter().filter(|at| at.is_ipv4()).map(ToString::to_string),
                );
            }
            let holds = world.cluster.sip(node).ip().to_string();
            relays.push(RelaySockets { node, holds, bound, sessions });
        }
        let ended = world.recorder.nanos(Instant::now());
        let active = legs(world).into_iter().filter(|leg| leg.from <= began && leg.until >= ended);
        let sample =
            MediaSockets { is_final, active: active.map(|leg| leg.address).collect(), relays };
        if sample.problems().is_empty() || Instant::now() >= deadline {
            world.recorder.fact("probe", "media-sockets", &sample);
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Records the legs of all answered calls.
pub fn record_media_legs(world: &World) {
    for leg in legs(world) {
        world.recorder.fact("probe", "media-leg", &leg);
    }
}

fn legs(world: &World) -> Vec<MediaLeg> {
    let callers = world.agents.caller.ledger();
    let callees = world.agents.callee.ledger();
    let legs_of = |caller: &Entry| {
        let from = caller.received(Kind::Response(200, UaMethod::Invite))?;
        let callee = callees.call(&caller.number)?;
        let endings =
            caller.events.iter().chain(&callee.events).filter(|event| {
                matches!(event.kind, Kind::Request(UaMethod::Bye | UaMethod::Cancel))
            });
        let until = match endings.min_by_key(|event| event.at) {
            None => Instant::now(),
            Some(event) if event.way == Way::Sent => event.at,
            // The switch has ended the call, at a time that the parties cannot know.
            Some(_) => from,
        };
        let from = world.recorder.nanos(from);
        let until = world.recorder.nanos(until);
        Some([caller.remote_audio?, callee.remote_audio?].map(|address| MediaLeg {
            number: caller.number.clone(),
            address: address.to_string(),
            from,
            until,
        }))
    };
    callers.entries().iter().filter_map(legs_of).flatten().collect()
}
