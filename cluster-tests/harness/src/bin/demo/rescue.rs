//! The phase with a server farm: kills the server that has answered a call, which another then takes.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use holdline_cluster_tests::audio::{
    AudioClock, AudioOptions, AudioPhone, Conversation, PACKET_TIME, trunk_config,
};
use holdline_cluster_tests::cluster::{SIP_PORT, Site};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::UaMethod;

use super::screen::Screen;

const TITLE: &str = "[rescue] server farm";

const GROUP: &str = r#"
[[trunk_group]]
name = "farm"
members = [{ trunk = "phone-35" }, { trunk = "phone-36" }]
rescue = true

[[route]]
prefix = "37"
group = "farm"
"#;

/// Returns the addresses of the caller and of the two servers.
fn parties(site: &Site) -> [SocketAddr; 3] {
    [134, 135, 136].map(|host| site.address(host, SIP_PORT))
}

/// Returns the configuration of their trunks and of the group.
pub(crate) fn config(site: &Site) -> String {
    let trunks = ["34", "35", "36"].into_iter().zip(parties(site));
    trunks.map(|(prefix, address)| trunk_config(prefix, address, "")).collect::<String>() + GROUP
}

/// Runs the phase, and returns a sentence with its result. Fails if the call is not rescued.
pub(crate) async fn play(stage: &Stage, screen: &Screen) -> Result<String> {
    screen.step(&format!("{TITLE}: calling the first server"));
    let clock = AudioClock::start()?;
    let [phone, first, second] =
        parties(stage.cluster.site()).map(|at| AudioPhone::bind(&clock, at));
    let (phone, first, second) = (phone?, first?, second?);
    let call = Conversation::start(&phone, &first, "37001", stage.cluster.sip(1)).await?;
    call.audio_from(clock.now() + 50).await?;

    screen.step(&format!("{TITLE}: killing the server"));
    let Conversation { caller, callee } = call;
    drop((callee, first));
    let since = clock.now();
    let callee = second.incoming(AudioOptions::default()).await?;
    callee.respond(200);
    callee.established().await?;
    caller.stream.receives(&callee.stream, since).await?;
    let gap = PACKET_TIME * (clock.now() - since);
    let is_hung_up = caller.received().iter().any(|message| message.cseq().1 == UaMethod::Bye);
    ensure!(!is_hung_up, "the caller was hung up on");
    Conversation { caller, callee }.hang_up().await?;
    Ok(format!(
        "{TITLE}: killed the server that had answered: the caller heard another after {} ms",
        gap.as_millis()
    ))
}
