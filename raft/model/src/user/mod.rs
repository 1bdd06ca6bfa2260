//! The users of local domains: their addresses of record, their credentials and their bindings.

pub(crate) mod aor;
pub(crate) mod command;
pub mod import;
pub(crate) mod location;
pub(crate) mod record;
