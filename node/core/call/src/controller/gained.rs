//! The calls of a gained slot. They are prepared outside the engine, so that it has little to do for
//! the established ones, which are most.

use bytes::Bytes;
use holdline_codec::CodecError;
use holdline_model::{CallId, CallRecord};

use super::SettledCall;

/// A call or tombstone for [`crate::Input::Gained`].
#[derive(Clone, Debug)]
pub struct GainedCall(pub(crate) Gained);

#[derive(Clone, Debug)]
pub(crate) enum Gained {
    Settled(Box<SettledCall>),
    /// The call needs a state machine at once.
    Busy(Box<CallRecord>),
}

impl GainedCall {
    /// Prepares a call from the bytes in the replicated state, which an idle call goes on sharing.
    /// `inspect` is given the decoded record.
    ///
    /// # Errors
    /// The bytes are not an encoded [`CallRecord`].
    pub fn decode(encoded: Bytes, inspect: impl FnOnce(&CallRecord)) -> Result<Self, CodecError> {
        let record: CallRecord = holdline_codec::decode(&encoded)?;
        inspect(&record);
        Ok(Self(match SettledCall::of(&record, encoded) {
            Some(settled) => Gained::Settled(Box::new(settled)),
            None => Gained::Busy(Box::new(record)),
        }))
    }

    #[must_use]
    pub fn call(&self) -> CallId {
        match &self.0 {
            Gained::Settled(settled) => settled.call,
            Gained::Busy(record) => record.call,
        }
    }
}

/// For a state that keeps its records decoded, as in tests.
impl From<&CallRecord> for GainedCall {
    fn from(record: &CallRecord) -> Self {
        let encoded = holdline_codec::encode(record);
        let call = encoded.and_then(|encoded| Self::decode(encoded.into(), |_| {}));
        call.expect("apply has checked that the record can be encoded")
    }
}
