//! The phase with audio: kills the node that relays a call, and measures what each side missed.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdline_cluster_tests::audio::{AudioClock, AudioPhone, Conversation, Tick, trunk_config};
use holdline_cluster_tests::cluster::{SIP_PORT, Site};
use holdline_cluster_tests::stage::{Scene, Stage, Victim};

use super::screen::Screen;

const TITLE: &str = "[audio] relayed call";
const SECOND: Tick = 50;

/// Returns the addresses of the two phones.
fn phones(site: &Site) -> [SocketAddr; 2] {
    [131, 132].map(|host| site.address(host, SIP_PORT))
}

/// Returns the configuration of the phones' trunks.
pub(crate) fn config(site: &Site) -> String {
    let [caller, callee] = phones(site);
    let relay = "media = \"relay\"";
    trunk_config("31", caller, relay) + &trunk_config("32", callee, relay)
}

/// Runs the phase, and returns a sentence with its result and the longer gap. Fails if the audio does not
/// resume.
pub(crate) async fn play(stage: &mut Stage, screen: &Screen) -> Result<(String, Duration)> {
    screen.step(&format!("{TITLE}: sending a tone in both directions"));
    let clock = AudioClock::start()?;
    let [caller, callee] = phones(stage.cluster.site());
    let caller = AudioPhone::bind(&clock, caller)?;
    let callee = AudioPhone::bind(&clock, callee)?;
    let node = stage.choose(Victim::Follower).await?;
    let address = stage.cluster.sip(node);
    let call = Conversation::start(&caller, &callee, "32001", address).await?;
    ensure!(call.caller.stream.sources() == [address.ip()], "the audio is not relayed");
    call.audio_from(clock.now() + SECOND).await?;

    screen.step(&format!("{TITLE}: killing node {node}"));
    let since = clock.now();
    stage.cluster.kill(node)?;
    call.audio_from(clock.now() + SECOND).await?;
    let gaps = call.gaps(since);
    let [at_caller, at_callee] = gaps.map(|gap| gap.as_millis());
    call.hang_up().await?;

    screen.step(&format!("{TITLE}: restarting node {node}"));
    Scene::bring_back(stage, node).await?;
    let sentence = format!(
        "{TITLE}: killed node {node}, which relayed the audio: the caller missed {at_caller} ms, \
         the callee {at_callee} ms"
    );
    Ok((sentence, gaps[0].max(gaps[1])))
}
