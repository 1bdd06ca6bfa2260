//! The media workload: records the relay addresses in the parties' SDP, and the relays' sockets.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use std::{fs, io};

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
                bound.extend(udp_sockets(worker)?);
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

/// Returns the local addresses of a process's IPv4 UDP sockets.
fn udp_sockets(pid: u32) -> io::Result<Vec<String>> {
    let mut files = Vec::new();
    for descriptor in fs::read_dir(format!("/proc/{pid}/fd"))? {
        match fs::read_link(descriptor?.path()) {
            // It has been closed meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            file => files.push(file?),
        }
    }
    let parse = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let (ip, port) = columns.get(1)?.split_once(':')?;
        let ip = Ipv4Addr::from(u32::from_str_radix(ip, 16).ok()?.to_ne_bytes());
        let address = SocketAddr::from((ip, u16::from_str_radix(port, 16).ok()?));
        files.contains(&format!("socket:[{}]", columns.get(9)?).into()).then(|| address.to_string())
    };
    let table = fs::read_to_string(format!("/proc/{pid}/net/udp"))?;
    Ok(table.lines().filter_map(parse).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_the_sockets_of_a_process() {
        let socket = std::net::UdpSocket::bind("127.0.0.2:0").unwrap();
        let address = socket.local_addr().unwrap().to_string();
        assert!(udp_sockets(std::process::id()).unwrap().contains(&address));
        drop(socket);
        assert!(!udp_sockets(std::process::id()).unwrap().contains(&address));
        assert_eq!(udp_sockets(0).unwrap_err().kind(), ErrorKind::NotFound);
    }
}
