//! What newer formats have added to a call: it comes with the admission, and stays in the record.
//!
//! It is written behind the command and behind the record, in the oldest format that can say it, so whatever has
//! none of it keeps its bytes (`encode_call` in `storage/codec`).

use std::sync::Arc;

use bytes::Bytes;

use crate::{CallTerms, Format, Seal, TrunkAttempts};

/// What newer formats have added to a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallAdditions {
    /// What its tokens are made with; `None` if the cluster had no key yet. Since [`Format::SEALED_CALLS`].
    pub seal: Option<Seal>,
    /// The redirection that has led to it, with the contacts that are left if nobody takes the call. Since
    /// [`Format::CONTACTS_LEFT`].
    pub otherwise: Option<Bytes>,
    /// What the configuration has decided; `None` if that is a node's file without rules. Since
    /// [`Format::CALL_TERMS`].
    pub terms: Option<Arc<CallTerms>>,
    /// The targets that were tried: none at the admission, later commands bring them. Since [`Format::FIGURES`].
    pub attempts: Option<TrunkAttempts>,
}

impl CallAdditions {
    /// Those that may be said while the cluster has this format: a member may still run a program that does not
    /// read the others.
    #[must_use]
    pub fn known_in(self, format: Format) -> Self {
        Self {
            seal: self.seal.filter(|_| format >= Format::SEALED_CALLS),
            otherwise: self.otherwise.filter(|_| format >= Format::CONTACTS_LEFT),
            terms: self.terms.filter(|_| format >= Format::CALL_TERMS),
            attempts: self.attempts.filter(|_| format >= Format::FIGURES),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CallId, SlotId, TokenKey};

    #[test]
    fn an_older_format_has_nothing_of_a_newer_one() {
        let call = CallId { slot: SlotId(1), nonce: 2 };
        let seal = Some(TokenKey::new([7; 16]).seal(call));
        let all = CallAdditions {
            seal,
            otherwise: Some(Bytes::from_static(b"302")),
            terms: Some(Arc::default()),
            attempts: Some(Arc::default()),
        };
        assert_eq!(all.clone().known_in(Format::OLDEST), CallAdditions::default());
        assert_eq!(all.clone().known_in(Format::FORMER_CONTACTS), CallAdditions::default());
        let sealed = CallAdditions { otherwise: None, terms: None, attempts: None, ..all };
        assert_eq!(all.clone().known_in(Format::CALL_TERMS).attempts, None);
        assert_eq!(all.clone().known_in(Format::SEALED_CALLS), sealed);
        assert_eq!(all.clone().known_in(Format::RECORDS_APART), sealed);
        assert_eq!(all.clone().known_in(Format::NEWEST), all);
    }
}
