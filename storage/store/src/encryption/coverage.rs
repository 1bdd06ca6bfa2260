//! Selects the values of a database that are encrypted.

/// What a [`super::Keyring`] encrypts in the database. Snapshot files are always encrypted whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// All values. Keys that contain personal data are hashed.
    Everything,
    /// The log entries and the call records, which have collected digits, media keys and whole messages.
    Calls,
    /// Those, and the records whose secrets the cluster's original key would decrypt: the configuration,
    /// the tenants and their auth tokens, and the keys of recordings.
    Secrets,
}
