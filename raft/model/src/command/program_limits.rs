//! Rejects the programs and documents that are too large for a command.

use super::Rejection;
use crate::limits;
use crate::record::program::{
    Application, Endpoint, Instructions, MAX_METADATA_BYTES, MAX_PARTIES, MAX_URL_BYTES, MAX_VERBS,
    Program, Verb,
};

impl Verb {
    /// Returns the limit that a document exceeds.
    #[must_use]
    pub fn exceeded_limit(verbs: &[Self]) -> Option<Rejection> {
        let of_verb = |verb: &Self| match verb {
            Self::Dial(dial) if dial.parties.is_empty() => {
                Some(Rejection::OutOfBounds { what: "the number of parties".to_owned() })
            }
            Self::Dial(dial) => exceeded(dial.parties.len(), MAX_PARTIES, "parties in one dial")
                .or_else(|| dial.parties.iter().find_map(|party| too_long(&party.to_string())))
                .or_else(|| too_long(dial.caller_id.as_ref()?))
                .or_else(|| url_too_long(dial.action.as_ref()?)),
            Self::Redirect(endpoint) => url_too_long(endpoint),
            Self::Reject { .. } | Self::Hangup | Self::Pause(_) => None,
        };
        let count = exceeded(verbs.len(), MAX_VERBS, "verbs in one document");
        count.or_else(|| verbs.iter().find_map(of_verb))
    }
}

impl Application {
    fn exceeded_limit(&self) -> Option<Rejection> {
        url_too_long(&self.endpoint)
            .or_else(|| url_too_long(self.fallback.as_ref()?))
            .or_else(|| too_long(&self.fallback_to.as_ref()?.to_string()))
    }
}

impl Instructions {
    /// Returns the limit that is exceeded.
    #[must_use]
    pub fn exceeded_limit(&self) -> Option<Rejection> {
        match self {
            Self::Verbs(verbs) => Verb::exceeded_limit(verbs),
            Self::Application(application) => application.exceeded_limit(),
        }
    }
}

impl Program {
    /// Returns the limit that is exceeded.
    #[must_use]
    pub fn exceeded_limit(&self) -> Option<Rejection> {
        let metadata: usize =
            self.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
        exceeded(metadata, MAX_METADATA_BYTES, "bytes of metadata")
            .or_else(|| url_too_long(&self.callback.as_ref()?.endpoint))
            .or_else(|| self.script.application.as_ref()?.exceeded_limit())
            .or_else(|| Verb::exceeded_limit(&self.script.verbs))
    }
}

fn exceeded(count: usize, limit: usize, what: &str) -> Option<Rejection> {
    (count > limit).then(|| Rejection::OverLimit { what: what.to_owned(), limit: limit as u64 })
}

fn too_long(party: &str) -> Option<Rejection> {
    exceeded(party.len(), limits::MAX_AOR_BYTES + "user:".len(), "bytes in a party")
}

fn url_too_long(endpoint: &Endpoint) -> Option<Rejection> {
    exceeded(endpoint.url.len(), MAX_URL_BYTES, "bytes in a URL")
}
