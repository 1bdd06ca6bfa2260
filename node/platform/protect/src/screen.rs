//! Applies bans and per-source rate limits to each incoming message before it is parsed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use holdline_guard::{BanScope, Bans, CidrSet, SourceLimitCause, SourceVerdict, Traffic};
use holdline_model::{Millis, Transport};
use holdline_sip::message::Message;
use holdline_transport::Datagram;
use parking_lot::MutexGuard;

use super::source_limiters::{ScreenedSource, SourceLimiters};
use super::tops::SourcesGuard;
use super::{BanEvent, Protection, peek};

/// The screen for one batch of datagrams. It reads the time and takes its locks only once.
#[derive(Debug)]
pub struct DatagramScreen<'a> {
    protection: &'a Protection,
    now_ns: u64,
    now: Millis,
    allow: Arc<CidrSet>,
    bans: Arc<Bans>,
    source_limiters: MutexGuard<'a, Option<SourceLimiters>>,
    sources: SourcesGuard<'a>,
}

impl Protection {
    /// Returns the screen for a batch. Do not hold it across an `await`.
    pub fn screen(&self) -> DatagramScreen<'_> {
        DatagramScreen {
            protection: self,
            now_ns: self.clock.elapsed_ns(),
            now: self.clock.now(),
            allow: self.allow.load_full(),
            bans: self.bans.load_full(),
            source_limiters: self.source_limiters.lock(),
            sources: self.tops.sources(),
        }
    }
}

impl DatagramScreen<'_> {
    /// Returns whether a message may proceed. Other messages are dropped and counted without a
    /// response, which would cost too much under a flood.
    pub fn passes(&mut self, transport: Transport, peer: SocketAddr, bytes: &Bytes) -> bool {
        let source = peer.ip().to_canonical();
        self.sources.observe(self.now_ns, source);
        // WebSocket traffic is controlled by a web page, so the browser's address earns no trust.
        if !matches!(transport, Transport::Ws | Transport::Wss) && self.allow.contains(source) {
            return true;
        }
        let ban = self.bans.find(self.now, source);
        let source = ScreenedSource { address: source, is_verified: transport.is_reliable() };
        match ban {
            None => self.limited(source, bytes),
            Some(BanScope::New) if self.is_in_dialog(bytes) => self.exempt(source),
            Some(BanScope::New) if self.is_emergency_call(source, bytes) => true,
            Some(_) => self.drop_message("banned"),
        }
    }

    /// Like [`Self::passes`], but does not count what a test call sends to the node's own address.
    /// The signature is checked because a source address can be spoofed.
    pub fn passes_datagram(&mut self, Datagram { local, peer, bytes, .. }: &Datagram) -> bool {
        let key = self.protection.identifier_key.get().filter(|_| peer == local);
        key.is_some_and(|key| peek::has_our_branch(bytes, key))
            || self.passes(Transport::Udp, *peer, bytes)
    }

    fn limited(&mut self, source: ScreenedSource, bytes: &Bytes) -> bool {
        let Some(cause) = self.limit_cause(source, peek::traffic(bytes)) else { return true };
        if self.is_in_dialog(bytes) {
            return self.exempt(source);
        }
        if self.is_emergency_call(source, bytes) {
            return true;
        }
        let ScreenedSource { address, is_verified } = source;
        if is_verified || !peek::has_nonce_for(bytes, self.now, address, &self.protection.nonces) {
            return self.drop_message(cause.as_str());
        }
        // An attacker may be spoofing this address, so verified traffic has its own limit.
        let verified = ScreenedSource { address, is_verified: true };
        match self.limit_cause(verified, peek::traffic(bytes)) {
            None => true,
            Some(cause) => self.drop_message(cause.as_str()),
        }
    }

    /// Counts a message against its source's rate limit. Returns the cause if it must be dropped.
    fn limit_cause(
        &mut self,
        source: ScreenedSource,
        traffic: Traffic,
    ) -> Option<SourceLimitCause> {
        match self.source_limiters.as_mut()?.check(self.now_ns, source, traffic) {
            SourceVerdict::Pass => None,
            SourceVerdict::Drop(cause) => Some(cause),
            SourceVerdict::Ban(cause) => {
                self.protection.submit(BanEvent::Offender { source: source.address, cause });
                Some(cause)
            }
        }
    }

    /// Returns whether a message is an emergency call from a user registered at its source. Trunks
    /// were allowed earlier. An unverified call can only trigger a challenge, and does not use the
    /// allowance of verified calls.
    fn is_emergency_call(&self, source: ScreenedSource, bytes: &Bytes) -> bool {
        let ScreenedSource { address, is_verified } = source;
        let Self { protection, now_ns, now, .. } = self;
        if !peek::is_emergency(bytes, &protection.routing.load())
            || !protection.may_inspect(*now_ns)
        {
            return false;
        }
        let Ok(call) = Message::parse(bytes.clone()) else { return false };
        let Some(tenant) = protection.registered_tenant(&call, address) else {
            return false;
        };
        if is_verified || protection.nonces.verifies_source(*now, address, &call) {
            protection.may_bypass(super::Bypass::Screen, &tenant, address)
        } else {
            protection.challenged.take(*now_ns, super::CHALLENGE_RATES, &tenant, address)
        }
    }

    fn drop_message(&self, reason: &'static str) -> bool {
        holdline_metrics::source_limit_dropped_total(reason).increment(1);
        self.protection.dropped.fetch_add(1, Ordering::Relaxed);
        false
    }

    fn is_in_dialog(&self, bytes: &Bytes) -> bool {
        peek::is_in_dialog(bytes, self.protection.identifier_key.get())
    }

    /// Counts exempt traffic against its own, higher ceiling.
    fn exempt(&mut self, source: ScreenedSource) -> bool {
        if self.limit_cause(source, Traffic::Exempt).is_some() {
            return self.drop_message(SourceLimitCause::Exempt.as_str());
        }
        true
    }
}
