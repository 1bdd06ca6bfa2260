//! Where the cluster takes no new work for media.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use holdline_model::Name;

/// The SIP addresses whose holders have no capacity for more media.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overloads {
    /// The relay is overloaded. New calls that need it are rejected.
    pub relays: BTreeSet<SocketAddr>,
    /// The audio workers are overloaded.
    pub audio: BTreeSet<SocketAddr>,
    /// A tenant has used up its share of the audio workers.
    pub audio_shares: BTreeSet<(SocketAddr, Name)>,
    /// Recordings cannot be written. New calls that must be recorded are rejected.
    pub stores: BTreeSet<SocketAddr>,
}

impl Overloads {
    /// Returns whether a tenant's call at `anchor` must not start to play, stream or transcode.
    #[must_use]
    pub fn lacks_audio(&self, anchor: SocketAddr, tenant: &Name) -> bool {
        self.audio.contains(&anchor) || self.audio_shares.contains(&(anchor, tenant.clone()))
    }
}
