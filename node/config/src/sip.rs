//! `[sip]`: this node's SIP addresses, how they move, and how much it takes on.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::num::NonZeroUsize;

use holdline_call::{CallOptions, RoomOptions};
use holdline_model::{Listener, NodeRole};
use holdline_transport::{StreamOptions, TlsFiles};
use serde::Deserialize;
use toml::Spanned;

use super::cluster;
use super::error::ConfigFault;
use super::floating::{FloatingConfig, RawFloating};
use super::listener::{self, RawConnections, RawListener, RawTls};
use super::locate::ConfigChecker;

/// This node's SIP side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SipConfig {
    /// The addresses that peers send to. They float: a survivor takes them over with the slots.
    pub addresses: Vec<SocketAddr>,
    /// What listens at them.
    pub listeners: Vec<Listener>,
    /// Certificate and key, if TLS is used.
    pub tls: Option<TlsFiles>,
    /// Limits and times of connections.
    pub connections: StreamOptions,
    /// How they move between nodes.
    pub floating: FloatingConfig,
    /// How many tasks share the calls.
    pub shards: NonZeroUsize,
    /// Calls at most.
    pub max_calls: NonZeroUsize,
    /// Room for calls, of the whole node.
    pub room: RoomOptions,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawSip {
    addresses: Option<Spanned<Vec<Spanned<SocketAddr>>>>,
    #[serde(default)]
    listener: Vec<Spanned<RawListener>>,
    tls: Option<RawTls>,
    #[serde(default)]
    connections: RawConnections,
    #[serde(default)]
    virtual_ip: RawFloating,
    shards: Option<Spanned<u64>>,
    max_calls: Option<Spanned<u64>>,
    max_calls_per_user: Option<Spanned<u64>>,
    max_call_memory_mib: Option<Spanned<u64>>,
}

impl RawSip {
    /// `threads` is how many threads run the node's tasks: by default as many shards. A witness takes
    /// no SIP.
    pub(super) fn build(
        self,
        check: &mut ConfigChecker<'_>,
        span: std::ops::Range<usize>,
        threads: NonZeroUsize,
        role: NodeRole,
    ) -> SipConfig {
        let udp = self.addresses.as_ref().map(|raw| addresses(check, raw)).unwrap_or_default();
        let listeners = listener::build_all(check, &udp, &self.listener, self.tls.as_ref());
        match (role, listeners.is_empty()) {
            (NodeRole::Full, true) => check.fault("sip", span, ConfigFault::NoSipAddress),
            (NodeRole::Witness, false) => check.fault("sip", span, ConfigFault::WitnessWithSip),
            (NodeRole::Full, false) | (NodeRole::Witness, true) => {}
        }
        let mut addresses: Vec<SocketAddr> = listeners.iter().map(|each| each.addr).collect();
        let mut seen = BTreeSet::new();
        addresses.retain(|addr| seen.insert(*addr));
        let connections = self.connections.build(check);
        let shards = self
            .shards
            .as_ref()
            .map(|raw| usize::try_from(check.range("sip.shards", raw, 1..MAX_SHARDS + 1)).ok());
        let shards = shards.flatten().and_then(NonZeroUsize::new).unwrap_or(threads);
        let room = self.room(check);
        let max_calls = self.max_calls.as_ref().and_then(|raw| {
            let found = check.range("sip.max_calls", raw, 1..MAX_CALLS + 1);
            NonZeroUsize::new(usize::try_from(found).ok()?)
        });
        let max_calls = max_calls.unwrap_or_else(|| CallOptions::default().max_calls);
        let tls = self.tls.map(|tls| tls.build(check));
        let floating = self.virtual_ip.build(check);
        SipConfig { addresses, listeners, tls, connections, floating, shards, max_calls, room }
    }

    fn room(&self, check: &mut ConfigChecker<'_>) -> RoomOptions {
        let mut room = RoomOptions::default();
        let mut size = |key, raw: &Option<Spanned<u64>>, unit: usize, most: u64| {
            let found = check.range(key, raw.as_ref()?, 1..most + 1);
            NonZeroUsize::new(usize::try_from(found).ok()?.saturating_mul(unit))
        };
        let calls = size("sip.max_calls_per_user", &self.max_calls_per_user, 1, MAX_CALLS);
        let bytes = size("sip.max_call_memory_mib", &self.max_call_memory_mib, 1 << 20, MAX_CALL_MIB);
        room.user_calls = calls.unwrap_or(room.user_calls);
        room.bytes = bytes.unwrap_or(room.bytes);
        // So that the calls that one may have fit in, whatever their size.
        let user_bytes = NonZeroUsize::new(room.user_calls.get().saturating_mul(USER_CALL_BYTES));
        room.user_bytes = room.user_bytes.max(user_bytes.unwrap_or(room.user_bytes));
        room
    }
}

fn addresses(
    check: &mut ConfigChecker<'_>,
    raw: &Spanned<Vec<Spanned<SocketAddr>>>,
) -> Vec<SocketAddr> {
    let count = u64::try_from(raw.get_ref().len()).unwrap_or(u64::MAX);
    check.range("sip.addresses", &Spanned::new(raw.span(), count), 1..MAX_ADDRESSES + 1);
    let mut addresses = Vec::new();
    for address in raw.get_ref() {
        cluster::host(check, "sip.addresses", address);
        cluster::port(check, "sip.addresses", address);
        if addresses.contains(address.get_ref()) {
            let fault = ConfigFault::Duplicate { value: address.get_ref().to_string() };
            check.fault("sip.addresses", address.span(), fault);
        }
        addresses.push(*address.get_ref());
    }
    addresses
}

const MAX_SHARDS: u64 = 256;
const MAX_CALLS: u64 = 1_000_000;

/// 1 TiB.
const MAX_CALL_MIB: u64 = 1 << 20;

/// An ordinary call with video, rings and answers included.
const USER_CALL_BYTES: usize = 80 << 10;
const MAX_ADDRESSES: u64 = 64;
