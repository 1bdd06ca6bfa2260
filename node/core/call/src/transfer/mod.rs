//! What admission and the controller both need for a transfer: where a REFER leads (`referral`), which
//! dialog it names (`replaces`), and the dialog that connects two calls (`link`).

pub(crate) mod link;
pub(crate) mod referral;
pub(crate) mod replaces;
