//! Selects the values of a database that are encrypted.

/// What a [`super::Keyring`] encrypts in the database. Snapshot files are always encrypted whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// All values. Keys that contain personal data are hashed.
    Everything,
    /// The log entries and the call records, which have collected digits, media keys and whole messages.
    Calls,
}
