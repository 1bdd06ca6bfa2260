//! Suspends and resumes customers, counts wrong passwords, and rejects unknown tenants and the calls of
//! disabled trunks.

use holdline_limit::LimitState;
use holdline_model::limit::{
    CustomerCommand, Demand, LimitReason, LimitRejection, LoginReport, TrunkPeers,
};
use holdline_model::{Name, Rejection, Reply, State, limits};

use crate::outcome::{out_of_bounds, over_limit};
use crate::{ApplyOutcome, LogPosition};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &CustomerCommand,
) -> Result<ApplyOutcome, S::Error> {
    match command {
        CustomerCommand::Suspend(customer, suspension) => {
            if suspension.reason.len() > limits::MAX_SUSPENSION_REASON_BYTES {
                let limit = limits::MAX_SUSPENSION_REASON_BYTES;
                return Ok(Err(over_limit(limit, "bytes in the reason for a suspension")));
            }
            if let Some(rejection) = unknown_tenant(state, &customer.tenant)? {
                return Ok(Err(rejection));
            }
            if !state.limits(|table| table.suspend(customer, suspension.clone()))? {
                let limit = limits::MAX_SUSPENDED_USERS;
                return Ok(Err(over_limit(limit, "suspended users per tenant")));
            }
        }
        CustomerCommand::Resume { customer, at } => {
            state.limits(|table| table.resume(customer, *at))?
        }
        CustomerCommand::Logins(report) => {
            if report.failures.len().max(report.peers.len()) > limits::MAX_REPORTED_LOGINS {
                return Ok(Err(out_of_bounds("number of logins")));
            }
            state.limits(|table| table.count_logins(report))?;
            remember_peers(state, report)?;
        }
    }
    Ok(Ok(Reply::At(position.index)))
}

/// Returns a rejection if the tenant was never created, or has been removed.
pub(crate) fn unknown_tenant<S: LimitState>(
    state: &mut S,
    tenant: &Name,
) -> Result<Option<Rejection>, S::Error> {
    let exists = state.limits(|table| table.tenants().has(tenant))?;
    Ok((!exists).then(|| Rejection::UnknownTenant { tenant: tenant.clone() }))
}

fn remember_peers<S: State>(state: &mut S, report: &LoginReport) -> Result<(), S::Error> {
    for (trunk, peer) in &report.peers {
        let TrunkPeers(mut peers) = state.keyed(trunk.as_bytes())?.unwrap_or_default();
        peers.retain(|known| known.ip() != peer.ip());
        peers.push(*peer);
        peers.drain(..peers.len().saturating_sub(limits::MAX_TRUNK_PEERS));
        state.put_keyed(trunk.as_bytes(), &TrunkPeers(peers))?;
    }
    Ok(())
}

/// Returns a rejection if calls from the trunk are disabled, unless this is an emergency call.
pub(crate) fn disabled_trunk<S: State>(
    state: &S,
    trunk: &str,
    demand: &Demand,
) -> Result<Option<LimitRejection>, S::Error> {
    let is_disabled = !demand.is_emergency && state.disabled_trunks()?.stops_calls_from(trunk);
    Ok(is_disabled.then(|| LimitRejection {
        class: "trunk.disabled".into(),
        shortage: LimitReason::Disabled,
        status: 503,
        retry_after_ms: 1_000,
    }))
}
