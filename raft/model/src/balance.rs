//! The money of a tenant: its account, its top-ups, and what its active calls have reserved.

pub use crate::call::funds::{Funds, Payer, RENEW_AHEAD_MS, Reservation};
pub use crate::money::account::{
    Account, LedgerEntry, PAYMENT_REQUIRED, SpendLimits, TopUp, TopUpNumber,
};
