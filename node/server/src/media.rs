//! Connects the node to its media relay.

use std::sync::Arc;

use holdline_config::Config;
use holdline_sdp::MediaKeys;
use holdline_supervisor::{MediaParts, Relay};

use crate::keys;

/// Returns `None` for a node without a relay or without SIP addresses, such as a witness.
pub(crate) fn parts(config: &Config, relay: Option<Arc<dyn Relay>>) -> Option<MediaParts> {
    let relay = relay.filter(|_| !config.sip.addresses.is_empty())?;
    let secret = keys::media_secret(&config.cluster.key);
    let keys = Arc::new(MediaKeys { secret, fingerprint: holdline_relay::fingerprint });
    Some(MediaParts { relay, keys, ports: config.media.ports.clone() })
}
