//! Workloads, and the observers that sample the nodes.

mod admin;
mod alarms;
mod api_calls;
mod balance;
mod calls;
mod cdrs;
mod configuration;
mod health;
mod hostile;
mod lasting;
mod limits;
mod media;
mod menus;
mod operations;
mod probe;
mod recordings;
mod rescue;
mod sinks;
mod sites;

pub use admin::Registers;
pub use alarms::run_alarms;
pub use api_calls::ApiCalls;
pub use balance::{PREPAID, final_balances, make_prepaid, pay, spend, watch_balance};
pub use calls::{Calls, Ingress, Kind};
pub use cdrs::consume;
pub use configuration::{ADMINISTRATORS, administer};
pub use health::watch_health;
pub use hostile::Hostile;
pub use lasting::place_lasting_calls;
pub use limits::{limit, storm};
pub use media::{record_media_legs, sample_media};
pub use menus::Menus;
pub use operations::Operations;
pub use probe::{
    ProbeWorkload, Tally, compare_replicas, final_states, resources, usage,
    wait_for_tombstones_to_expire,
};
pub use recordings::Recordings;
pub use rescue::Farm;
pub use sinks::Stores;
pub use sites::{Dialer, ping, watch_cdrs, watch_readiness};
