//! The phase with a voice menu: kills the node during the prompt, and then completes the menu.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdline_cluster_tests::audio::{
    APPLICATION_TENANT, AudioClock, AudioOptions, AudioPhone, Interruption, VoiceApplication,
    trunk_config,
};
use holdline_cluster_tests::cluster::{SIP_PORT, Site};
use holdline_cluster_tests::stage::{Scene, Stage, Victim};

use super::screen::Screen;

const TITLE: &str = "[menu] voice menu";

pub(crate) const DOCUMENTS: &[(&str, &str)] = &[
    ("menu", r#"<Gather numDigits="1" action="chosen"><Play>sweep.wav</Play></Gather>"#),
    ("chosen", r#"<Say>Thank you.</Say><Pause length="60"/>"#),
];

fn phone(site: &Site) -> SocketAddr {
    site.address(133, SIP_PORT)
}

/// Returns the configuration of the application and of its caller's trunk.
pub(crate) fn config(site: &Site, application: &VoiceApplication) -> String {
    let tenant = format!("tenant = \"{APPLICATION_TENANT}\"");
    application.config() + &trunk_config("33", phone(site), &tenant)
}

/// Runs the phase, and returns a sentence with its result. Fails if the menu does not continue.
pub(crate) async fn play(
    stage: &mut Stage,
    application: &VoiceApplication,
    screen: &Screen,
) -> Result<String> {
    screen.step(&format!("{TITLE}: playing the prompt"));
    let clock = AudioClock::start()?;
    let phone = AudioPhone::bind(&clock, phone(stage.cluster.site()))?;
    let node = stage.choose(Victim::Follower).await?;
    let options = AudioOptions { records: true, ..AudioOptions::default() };
    let call = phone.dial(&application.number("menu"), stage.cluster.sip(node), options)?;
    call.stream.reaches(Duration::from_millis(2_500)).await?;

    screen.step(&format!("{TITLE}: killing node {node}"));
    stage.cluster.kill(node)?;
    call.stream.reaches(Duration::from_secs(4)).await?;
    let interruption = Interruption::of(&call.stream.recording(0));
    ensure!(interruption.keeps_the_promise(), "the prompt lost its place: {interruption:?}");
    call.stream.send_digit(2);
    let digits = application.request("chosen").await?.remove("Digits");
    ensure!(digits.as_deref() == Some("2"), "the application received the digits {digits:?}");
    call.stream.sound("the reply", clock.now() + 5, |sound| sound.is_loud).await?;
    call.hang_up().await?;

    screen.step(&format!("{TITLE}: restarting node {node}"));
    Scene::bring_back(stage, node).await?;
    Ok(format!(
        "{TITLE}: killed node {node} during the prompt: it resumed after {} ms and repeated {} ms, and \
         the caller's choice arrived",
        interruption.gap.as_millis(),
        interruption.repeated.as_millis()
    ))
}
