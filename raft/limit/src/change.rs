//! The records that storage persists after each batch, so that the limits survive a restart.

use std::net::SocketAddr;

use holdline_model::balance::Account;
use holdline_model::limit::{Customer, CustomerLimits, LimitConfig, Suspension};
use holdline_model::{Millis, Name};
use serde::{Deserialize, Serialize};

use crate::lease::{LeaseKey, TokenLease};
use crate::per_key::BucketKey;
use crate::rejections::{InviteDigest, RememberedRejection};
use crate::{Bucket, ClassLevels, DocumentTenants, FraudCounter, FraudKey, LimitClock, TrunkNames};

/// The key of a stored record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LimitRecord {
    Settings,
    /// The clock and the bucket levels of all classes.
    Levels,
    /// One bucket of a per-key limit.
    Bucket(BucketKey),
    /// One token lease.
    Lease(LeaseKey),
    /// The account of one tenant.
    Account(Name),
    /// One remembered rejection.
    Rejection(InviteDigest),
    /// The [`TrunkNames`].
    Trunks,
    /// The suspension of one customer.
    Suspension(Customer),
    /// One fraud counter.
    Fraud(FraudKey),
    /// The tenants and profiles of the document.
    Tenants,
    /// One pair of media ports that has been used.
    Port(SocketAddr),
}

/// The value of a stored record. There is one variant for each variant of [`LimitRecord`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableChange {
    /// The active configuration.
    Settings(Box<LimitSettings>),
    /// The clock and the bucket levels of all classes.
    Levels(LimitClock, ClassLevels),
    /// A per-key bucket and the time of its next eviction check.
    Bucket(BucketKey, Bucket, u64),
    /// A token lease.
    Lease(LeaseKey, TokenLease),
    /// The account of a tenant.
    Account(Name, Box<Account>),
    /// A remembered rejection.
    Rejection(InviteDigest, RememberedRejection),
    /// The current and former names of the trunks.
    Trunks(TrunkNames),
    /// The suspension of a customer.
    Suspension(Customer, Suspension),
    /// A fraud counter.
    Fraud(FraudKey, FraudCounter),
    /// The tenants and profiles of the document.
    Tenants(Box<DocumentTenants>),
    /// A pair of media ports, and its position in the order in which those of its address were freed.
    Port(SocketAddr, u64),
}

/// The active limits configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitSettings {
    /// Incremented whenever the limits change; 0 before the first change. This is not the version
    /// of the cluster configuration.
    pub version: u64,
    /// The time of the last change, on the proposer's clock.
    pub set_at: Millis,
    /// The limits as configured.
    pub config: LimitConfig,
    /// The limits of tenants, trunks and logins, and the fraud rules.
    pub customers: CustomerLimits,
}
