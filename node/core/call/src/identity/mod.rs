//! The parties that a call presents: the caller (`caller_id`), those that have forwarded it (`diversion`),
//! and the signatures that vouch for them (`stir`).

pub(crate) mod caller_id;
pub(crate) mod diversion;
pub(crate) mod stir;
