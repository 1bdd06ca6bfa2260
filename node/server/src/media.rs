//! Connects the switch to its media relay.

use std::sync::Arc;

use holdline_call::MediaRelay;
use holdline_config::Config;
use holdline_sdp::MediaKeys;
use holdline_switch::media::{MediaParts, Relay};

use crate::{NodeError, keys};

/// Returns `None` for a node without a relay or without SIP addresses, such as a witness.
pub(crate) fn parts(
    config: &Config,
    relay: Option<Arc<dyn Relay>>,
) -> Result<Option<MediaParts>, NodeError> {
    let Some(relay) = relay.filter(|_| !config.sip.addresses.is_empty()) else { return Ok(None) };
    let secret = keys::media_secret(&config.cluster.key);
    let fingerprint = holdline_media::fingerprint(&secret).map_err(|error| {
        NodeError::Failed(format!("cannot create the DTLS certificate for media: {error}"))
    })?;
    let keys = Arc::new(MediaKeys { secret, fingerprint });
    Ok(Some(MediaParts { relay, settings: MediaRelay { keys, ports: config.media.ports.clone() } }))
}
