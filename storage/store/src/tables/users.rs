//! Table `users`: key group, address of record as text; value [`holdline_model::UserRecord`].
//!
//! This record has a second version in the test-only [`Format::TEST`]. It shows how a record
//! changes: every version is decoded, and the newest one that the cluster's format allows is written.

use holdline_codec as codec;
use holdline_codec::CodecError;
use holdline_model::{Aor, Format, GroupId, Ha1, Millis, Name, UserRecord};
use serde::{Deserialize, Serialize};

use crate::engine::Table;
use crate::key::TableKey;
use crate::tables::StateError;

/// Returns a user's key. Within a group, keys sort by address of record.
pub(super) fn key(group: GroupId, aor: &Aor) -> Vec<u8> {
    let mut key = TableKey::new(group).to_vec();
    key.extend_from_slice(aor.as_str().as_bytes());
    key
}

/// Encodes a user for a cluster whose format is `format`.
pub(super) fn encode(record: &UserRecord, format: Format) -> Result<Vec<u8>, StateError> {
    // A node whose binary is too old for the cluster's format is about to stop. Until then it
    // writes only what it can read back.
    let stored = StoredUser::new(record.clone(), format.min(Format::newest()));
    stored.encode().map_err(|cause| StateError::Encode { table: Table::Users, cause })
}

/// Decodes a user of any version that this binary supports.
pub(super) fn decode(key: &[u8], bytes: &[u8]) -> Result<UserRecord, StateError> {
    let user = StoredUser::decode(bytes, Format::newest()).map(UserRecord::from);
    user.map_err(|cause| StateError::Corrupt { table: Table::Users, key: key.to_vec(), cause })
}

/// The versions of a stored user.
#[derive(Debug)]
enum StoredUser {
    V1(UserRecord),
    V2(UserV2),
}

/// Version 2 reorders the fields and stores "no limit of its own" as -1.
#[derive(Debug, Serialize, Deserialize)]
struct UserV2 {
    changed_at: Millis,
    max_bindings: i32,
    tenant: Name,
    aor: Aor,
    ha1: Ha1,
    login_ha1: Vec<Ha1>,
}

impl StoredUser {
    fn new(record: UserRecord, format: Format) -> Self {
        if format < Format::TEST {
            return Self::V1(record);
        }
        let UserRecord { aor, tenant, ha1, login_ha1, max_bindings, changed_at } = record;
        let max_bindings = max_bindings.map_or(-1, i32::from);
        Self::V2(UserV2 { changed_at, max_bindings, tenant, aor, ha1, login_ha1 })
    }

    fn encode(&self) -> Result<Vec<u8>, CodecError> {
        match self {
            Self::V1(user) => codec::encode_as(Format::OLDEST, user),
            Self::V2(user) => codec::encode_as(Format::TEST, user),
        }
    }

    fn decode(bytes: &[u8], newest: Format) -> Result<Self, CodecError> {
        match codec::version_of(bytes)? {
            Format::OLDEST => codec::decode_as(Format::OLDEST, bytes).map(Self::V1),
            Format::TEST if newest >= Format::TEST => {
                codec::decode_as(Format::TEST, bytes).map(Self::V2)
            }
            Format(found) => Err(CodecError::UnknownVersion { found, known: newest.0 }),
        }
    }
}

impl From<StoredUser> for UserRecord {
    fn from(stored: StoredUser) -> Self {
        match stored {
            StoredUser::V1(record) => record,
            StoredUser::V2(UserV2 { changed_at, max_bindings, tenant, aor, ha1, login_ha1 }) => {
                let max_bindings = u16::try_from(max_bindings).ok();
                Self { aor, tenant, ha1, login_ha1, max_bindings, changed_at }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::formats::samples::user;

    fn stored(record: &UserRecord, format: Format) -> Vec<u8> {
        StoredUser::new(record.clone(), format).encode().unwrap()
    }

    #[test]
    fn a_binary_that_supports_version_2_reads_both_versions() {
        for max_bindings in [None, Some(0), Some(u16::MAX)] {
            let record = UserRecord { max_bindings, ..user() };
            let versions = [Format::OLDEST, Format::TEST].map(|format| stored(&record, format));
            assert_ne!(versions[0][1..], versions[1][1..], "the layouts must differ");
            for bytes in versions {
                let read = StoredUser::decode(&bytes, Format::TEST).unwrap();
                assert_eq!(UserRecord::from(read), record);
            }
        }
    }

    #[test]
    fn the_shipped_binary_neither_reads_nor_writes_version_2() {
        let error = decode(b"key", &stored(&user(), Format::TEST)).unwrap_err();
        let StateError::Corrupt { cause, .. } = error else { panic!("{error}") };
        assert_matches!(cause, CodecError::UnknownVersion { found: 3, known: 2 });
        assert_eq!(encode(&user(), Format::TEST).unwrap(), stored(&user(), Format::OLDEST));
    }
}
