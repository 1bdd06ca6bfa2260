//! Stored data whose bytes derive from a key or a hash: passwords, tokens, a recording and a signed
//! webhook. No layout shows a change to such a derivation, so one version stores them, and another
//! must use them.

use std::io::Read as _;
use std::net::SocketAddr;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, KeyInit as _, Mac as _};
use holdline_api as api;
use holdline_cluster_tests::audio::{AudioClock, AudioPhone, Conversation, trunk_config};
use holdline_cluster_tests::cluster::{Cluster, SIP_PORT, Site};
use holdline_cluster_tests::phone::digest;
use holdline_cluster_tests::ua::UaMethod;
use holdline_cluster_tests::webhook::{WebhookPost, WebhookSink};
use md5::Md5;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::backup::secret;
use crate::configuration::cli;
use crate::manual::{Phone, field};
use crate::stats::once;
use crate::until;

// Released archives contain these values.
const CARRIER_PASSWORD: &str = "the-carrier-knows-this";
const BRANCH_PASSWORD: &str = "the-branch-knows-this";
const WEBHOOK_KEY: &[u8; 32] = b"signs the events of the studio..";
const STUDIO_HOSTS: [u8; 2] = [130, 131];
const CARRIER_HOST: u8 = 132;
const BRANCH_HOST: u8 = 133;
const WEBHOOK_HOST: u8 = 134;

/// What a later version must return.
#[derive(Serialize, Deserialize)]
pub(crate) struct Derived {
    /// The secret of the API token `auditor`.
    token: String,
    /// The auth token of the tenant `studio`.
    auth_token: String,
    recording: String,
    /// The number of bytes of the recording's samples, and their SHA-256.
    samples: (usize, String),
}

/// Returns the part of the initial configuration that [`Derived::store`] needs. It has no secret, so
/// that a node can take them only from its store.
pub(crate) fn config(site: &Site) -> String {
    let mut text = "[[tenant]]\nname = 'studio'\n\
                    recording = { mode = 'on', retention_days = 36500 }\n"
        .to_owned();
    for (prefix, host) in ["30", "31"].into_iter().zip(STUDIO_HOSTS) {
        text += &trunk_config(prefix, site.address(host, SIP_PORT), "tenant = 'studio'");
    }
    let carrier = site.address(CARRIER_HOST, SIP_PORT);
    text + &format!(
        "[[trunk]]\nname = 'itsp'\nrole = 'carrier'\naddress = '{carrier}'\n\
         [[route]]\nprefix = '7'\ntrunks = ['itsp']\n"
    )
}

fn webhook_address(cluster: &Cluster) -> SocketAddr {
    cluster.site().address(WEBHOOK_HOST, 8080)
}

impl Derived {
    /// Stores the data. Nothing listens at the webhook, so the end of the recorded call stays pending.
    pub(crate) async fn store(cluster: &Cluster) -> Self {
        let dir = cluster.dir();
        secret(dir, "carrier.password", CARRIER_PASSWORD);
        secret(dir, "branch.password", BRANCH_PASSWORD);
        secret(dir, "webhook.key", &BASE64.encode(WEBHOOK_KEY));
        let branch = cluster.site().address(BRANCH_HOST, SIP_PORT);
        let webhook = webhook_address(cluster);
        // The carrier's password is in the configuration, and that of the branch in its tenant's row.
        for command in [
            "trunk set itsp credentials.username=us credentials.password=@carrier.password",
            "tenant add initech",
            &format!(
                "trunk add branch tenant=initech address={branch} inbound.caller_ids=* \
                 auth=source,digest peer_credentials.username=branch \
                 peer_credentials.password=@branch.password"
            ),
            &format!(
                "webhook add crm url=http://{webhook}/events secret=@webhook.key tenant=studio \
                 events=call.completed"
            ),
        ] {
            cli(cluster, command);
        }
        let token = cli(cluster, "token create auditor --role viewer --ttl forever");
        let auth_token = auth_token(cluster).await;
        let view = record_call(cluster).await;
        // One channel has 8 samples of 2 bytes in each millisecond.
        let length = 16 * usize::try_from(view.duration_ms).unwrap();
        let samples = samples(cluster, &view.id, length).await;
        assert!(
            samples.iter().filter(|byte| **byte != 0).count() > 8_000,
            "it is silent: {view:?}"
        );
        let samples = (length, hex::encode(Sha256::digest(samples)));
        Self { token: token.trim().to_owned(), auth_token, recording: view.id, samples }
    }

    /// Uses the tokens and the passwords, and downloads the recording.
    pub(crate) async fn assert_usable(&self, cluster: &Cluster) {
        let admin = cluster.any_admin().unwrap().with_token(&self.token);
        assert_eq!(admin.fetch(api::whoami()).await.unwrap().name.as_str(), "auditor");
        assert_eq!(auth_token(cluster).await, self.auth_token);
        let (length, hash) = &self.samples;
        let samples = samples(cluster, &self.recording, *length).await;
        assert_eq!(hex::encode(Sha256::digest(samples)), *hash, "the recording has changed");
        authenticate_both_trunks(cluster).await;
    }

    /// Starts the webhook's endpoint, and waits for the pending event with a valid signature.
    pub(crate) async fn assert_delivered(&self, cluster: &Cluster) {
        let sink = WebhookSink::start(webhook_address(cluster), None).await.unwrap();
        until("the pending event", async || !sink.posts().is_empty()).await;
        let WebhookPost { id, timestamp, signature, body, .. } = sink.posts().remove(0);
        assert!(body.contains("call.completed") && body.contains("31001"), "{body}");
        let mac = Hmac::<Sha256>::new_from_slice(WEBHOOK_KEY).unwrap();
        let mac = mac.chain_update(format!("{id}.{timestamp}.{body}")).finalize().into_bytes();
        assert_eq!(signature, format!("v1,{}", BASE64.encode(mac)));
    }
}

async fn auth_token(cluster: &Cluster) -> String {
    let response = cluster.any_admin().unwrap().send(api::get_auth_token("studio")).await;
    response.unwrap().read().unwrap().auth_token
}

/// Places a call with a second of audio, and returns its completed recording.
async fn record_call(cluster: &Cluster) -> api::RecordingView {
    let clock = AudioClock::start().unwrap();
    let [from, to] = STUDIO_HOSTS
        .map(|host| AudioPhone::bind(&clock, cluster.site().address(host, SIP_PORT)).unwrap());
    let call = Conversation::start(&from, &to, "31001", cluster.sip(1)).await.unwrap();
    call.caller.stream.hold_sine(500.0, 3_000);
    let admin = cluster.admin(1);
    let list = api::list_recordings(&api::RecordingQuery::default());
    once(&admin, list.clone(), |page| page.items.iter().any(|view| view.duration_ms >= 1_000))
        .await;
    call.hang_up().await.unwrap();
    let is_completed = |view: &api::RecordingView| view.status == api::RecordingState::Completed;
    once(&admin, list, |page| page.items.iter().any(is_completed)).await.items.remove(0)
}

/// Returns the last `length` bytes of a recording's file, which follow its header.
async fn samples(cluster: &Cluster, id: &str, length: usize) -> Vec<u8> {
    let admin = cluster.any_admin().unwrap();
    let mut audio = admin.stream(api::get_recording_audio(id)).await.unwrap();
    let mut file = Vec::new();
    tokio::task::block_in_place(|| audio.body.read_to_end(&mut file)).unwrap();
    assert!(file.len() > length, "the recording has only {} bytes", file.len());
    file.split_off(file.len() - length)
}

/// Places a call in which the switch challenges the branch, and the carrier challenges the switch.
async fn authenticate_both_trunks(cluster: &Cluster) {
    let branch = Phone::new("branch", cluster.site().address(BRANCH_HOST, SIP_PORT)).await;
    let carrier = Phone::new("itsp", cluster.site().address(CARRIER_HOST, SIP_PORT)).await;
    let node = cluster.sip(1);
    let uri = format!("sip:7001@{node}");
    // A repeated Call-ID would be taken for a retransmission.
    let id = &SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros().to_string();
    let (challenge, _) =
        branch.request(node, &branch.invite(&uri, id, ""), &branch, "SIP/2.0 407").await;
    let nonce = parameter(field(&challenge, "Proxy-Authenticate"), "nonce");
    let credentials =
        digest("branch", "holdline", BRANCH_PASSWORD, UaMethod::Invite, &uri, nonce, 1);
    let retry = branch.invite(&uri, id, &format!("Proxy-Authorization: {credentials}\r\n"));
    let retry = retry.replace("CSeq: 1 ", "CSeq: 2 ").replace("z9hG4bK", "z9hG4bK2");
    let (mut invite, mut from) = branch.request(node, &retry, &carrier, "INVITE ").await;

    let challenge = "407 Challenge\r\nProxy-Authenticate: Digest realm=\"itsp\", nonce=\"n\"";
    while field(&invite, "Proxy-Authorization").is_empty() {
        carrier.respond(&invite, from, challenge, "").await;
        (invite, from) = carrier.receive("INVITE ").await;
    }
    let credentials = field(&invite, "Proxy-Authorization");
    let md5 = |text: String| hex::encode(Md5::digest(text));
    let ha1 = md5(format!("us:itsp:{CARRIER_PASSWORD}"));
    let ha2 = md5(format!("INVITE:{}", parameter(credentials, "uri")));
    assert_eq!(parameter(credentials, "response"), md5(format!("{ha1}:n:{ha2}")), "{credentials}");
    carrier.respond(&invite, from, "486 Busy Here", "").await;
    let (busy, _) = branch.receive("SIP/2.0 486").await;
    let ack = retry.replace("INVITE", "ACK").replace(field(&retry, "To"), field(&busy, "To"));
    branch.send(node, &ack).await;
}

/// Returns a quoted parameter of a digest header.
fn parameter<'a>(header: &'a str, name: &str) -> &'a str {
    let (_, rest) = header.split_once(&format!(" {name}=\"")).unwrap_or_else(|| panic!("{header}"));
    rest.split('"').next().unwrap()
}
