//! The media settings of trunks and domains.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::media::MediaPolicy;
use holdline_model::{Target, is_private};

use super::{Routing, Trunk};

/// The widest private network is `fc00::/7`. A wider source, such as `0.0.0.0/0`, stands for any
/// sender, and must not give the trunk access to every internal address.
const MIN_NETWORK_PREFIX: u8 = 7;

/// The most sources that a policy takes over. It is stored in the record of every relayed call.
const MAX_SOURCE_NETWORKS: usize = 32;

impl Routing {
    /// Sets the media settings of each domain's users. The domain names are in lower case.
    #[must_use]
    pub fn with_domain_media(self, domain_media: BTreeMap<String, Arc<MediaPolicy>>) -> Self {
        Self { domain_media: Arc::new(domain_media), ..self }
    }

    /// Returns the media settings of a trunk or, if `trunk` is [`Target::USERS`], of `domain`.
    /// Returns the defaults for a trunk or domain that is not configured.
    #[must_use]
    pub fn media_policy(&self, trunk: &str, domain: Option<&str>) -> Arc<MediaPolicy> {
        let policy = if trunk == Target::USERS {
            domain.and_then(|domain| self.media_of_domain(domain))
        } else {
            self.named(trunk).map(|trunk| &trunk.policy.media)
        };
        Arc::clone(policy.unwrap_or(&self.default_media))
    }

    pub(super) fn media_of_domain(&self, domain: &str) -> Option<&Arc<MediaPolicy>> {
        if domain.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return self.media_of_domain(&domain.to_ascii_lowercase());
        }
        self.domain_media.get(domain).or_else(|| self.rows.media_of(domain))
    }
}

/// Adds a trunk's sources to the networks that its SDP may name.
pub(super) fn with_source_networks(mut trunk: Trunk) -> Trunk {
    if trunk.sends_calls() {
        let mut sources: Vec<_> =
            trunk.sources.iter().filter(|source| source.prefix() >= MIN_NETWORK_PREFIX).collect();
        // Public addresses are permitted anyway, so they are the first to be left out.
        sources
            .sort_by_key(|source| !is_private(source.network()) && !source.network().is_loopback());
        for source in sources.into_iter().take(MAX_SOURCE_NETWORKS) {
            if !trunk.policy.media.networks.contains(source) {
                Arc::make_mut(&mut trunk.policy.media).networks.push(*source);
            }
        }
    }
    trunk
}
