//! Encoding of the openraft values that the storage layer treats as opaque bytes: log IDs, votes,
//! memberships and entries.
//!
//! Every value starts with the codec's format version.

use std::io;

use bytes::Bytes;
use holdline_codec as codec;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Encodes one of openraft's values.
pub(crate) fn to_bytes<T: Serialize>(value: &T) -> io::Result<Bytes> {
    codec::encode_message(value).map(Bytes::from).map_err(io::Error::other)
}

/// Decodes one of openraft's values.
pub(crate) fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    codec::decode_message(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Returns the log index in an encoded applied mark.
///
/// # Errors
/// The bytes are not an applied mark.
pub fn applied_index(mark: &[u8]) -> io::Result<u64> {
    from_bytes::<crate::types::LogId>(mark).map(|log_id| log_id.index)
}

#[cfg(test)]
mod tests {
    use holdline_model::{Millis, NodeId};
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;
    use crate::types::{CommandBatch, LogEntry, LogId, Vote};

    fn log_id() -> LogId {
        LogId::new(LeaderId { term: 3, node_id: NodeId(2) }, 300)
    }

    #[test]
    fn log_entries_round_trip() {
        let commands = vec![(1, Bytes::from_static(b"ab")), (2, Bytes::from_static(b"c"))];
        let batch = CommandBatch { seen: 290, horizon: 100, now: Millis(5_000), commands };
        let entry = LogEntry::new(log_id(), EntryPayload::Normal(batch));
        let bytes = to_bytes(&entry).unwrap();
        assert_eq!(from_bytes::<LogEntry>(&bytes).unwrap(), entry);
    }

    #[test]
    fn marks_and_votes_round_trip() {
        assert_eq!(from_bytes::<LogId>(&to_bytes(&log_id()).unwrap()).unwrap(), log_id());
        let vote = Vote::new_committed(3, NodeId(2));
        assert_eq!(from_bytes::<Vote>(&to_bytes(&vote).unwrap()).unwrap(), vote);
    }

    #[test]
    fn corrupt_bytes_are_an_error() {
        assert_eq!(from_bytes::<LogId>(&[1, 3]).unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert_eq!(
            from_bytes::<LogId>(&[9, 3, 2, 1]).unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
    }
}
