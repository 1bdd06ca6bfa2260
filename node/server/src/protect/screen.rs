//! What the dispatcher asks for each datagram from a socket, before it is parsed.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use holdline_guard::{
    BanScope, Bans, CidrSet, EmergencyNumbers, SourceLimitCause, SourceVerdict, Traffic,
};
use holdline_model::{Millis, Transport};
use holdline_sip::message::Message;
use parking_lot::MutexGuard;

use super::ban_sync::BanEvent;
use super::source_limiters::SourceLimiters;
use super::tops::SourcesGuard;
use super::{Protection, peek};

/// The screen, for one batch of datagrams: time is read and locks are taken once.
pub(crate) struct DatagramScreen<'a> {
    protection: &'a Protection,
    now_ns: u64,
    now: Millis,
    allow: Arc<CidrSet>,
    bans: Arc<Bans>,
    emergency: Arc<EmergencyNumbers>,
    source_limiters: MutexGuard<'a, Option<SourceLimiters>>,
    sources: SourcesGuard<'a>,
}

impl Protection {
    /// The screen for a batch. Hold it across no wait.
    pub(crate) fn screen(&self) -> DatagramScreen<'_> {
        DatagramScreen {
            protection: self,
            now_ns: self.clock.elapsed_ns(),
            now: self.clock.now(),
            allow: self.allow.load_full(),
            bans: self.bans.load_full(),
            emergency: self.emergency.load_full(),
            source_limiters: self.source_limiters.lock(),
            sources: self.tops.sources(),
        }
    }
}

impl DatagramScreen<'_> {
    /// Whether what came over a hop may go on. What may not is dropped and counted: nothing is answered,
    /// because a refusal would cost more than it is worth.
    pub(crate) fn passes(&mut self, transport: Transport, peer: SocketAddr, bytes: &Bytes) -> bool {
        let source = peer.ip().to_canonical();
        self.sources.observe(self.now_ns, source);
        // What a browser says is said by the page that is open in it, wherever the browser is.
        if !matches!(transport, Transport::Ws | Transport::Wss) && self.allow.contains(source) {
            return true;
        }
        let ban = self.bans.find(self.now, source);
        let source = (source, transport.is_reliable());
        match ban {
            None => self.limited(source, bytes),
            Some(BanScope::New) if self.is_in_dialog(bytes) => self.exempt(source),
            Some(BanScope::New) if self.is_emergency_call(source, bytes) => true,
            Some(_) => self.drop_message("banned"),
        }
    }

    fn limited(&mut self, source: ScreenedSource, bytes: &Bytes) -> bool {
        let Some(cause) = self.limit_cause(source, peek::traffic(bytes)) else { return true };
        if self.is_in_dialog(bytes) {
            return self.exempt(source);
        }
        if self.is_emergency_call(source, bytes) {
            return true;
        }
        let (address, is_verified) = source;
        if is_verified || !peek::was_heard_at(bytes, self.now, address, &self.protection.nonces) {
            return self.drop_message(cause.as_str());
        }
        // Somebody else may send in its name: it has room of its own.
        match self.limit_cause((address, true), peek::traffic(bytes)) {
            None => true,
            Some(cause) => self.drop_message(cause.as_str()),
        }
    }

    /// Why the shield refuses something, if it does.
    fn limit_cause(&mut self, source: ScreenedSource, traffic: Traffic) -> Option<SourceLimitCause> {
        match self.source_limiters.as_mut()?.check(self.now_ns, source, traffic) {
            SourceVerdict::Pass => None,
            SourceVerdict::Drop(cause) => Some(cause),
            SourceVerdict::Ban(cause) => {
                self.protection.submit(BanEvent::Offender { source: source.0, cause });
                Some(cause)
            }
        }
    }

    /// Whether it is an emergency call of a user who is registered there; a trunk's are let through before. One that
    /// proves nothing leads to a challenge alone, and takes nothing from those that answer theirs.
    fn is_emergency_call(&self, (source, is_verified): ScreenedSource, bytes: &Bytes) -> bool {
        let Self { protection, now_ns, now, .. } = self;
        if !peek::is_emergency(bytes, &self.emergency) || !protection.may_inspect(*now_ns) {
            return false;
        }
        let Ok(call) = Message::parse(bytes.clone()) else { return false };
        let [screen, _, _] = &protection.emergency_bypass;
        let is_at_source = || is_verified || protection.nonces.verifies_source(*now, source, &call);
        let passes = protection.is_registered(call.from().uri, source)
            && if is_at_source() { screen } else { &protection.challenged }.take(*now_ns, source);
        if passes {
            holdline_metrics::source_limit_exempted_total().increment(1);
        }
        passes
    }

    fn drop_message(&self, reason: &'static str) -> bool {
        holdline_metrics::source_limit_dropped_total(reason).increment(1);
        self.protection.dropped.fetch_add(1, Ordering::Relaxed);
        false
    }

    fn is_in_dialog(&self, bytes: &Bytes) -> bool {
        peek::is_in_dialog(bytes, self.protection.identifier_key.get())
    }

    /// What is never limited has a ceiling of its own.
    fn exempt(&mut self, source: ScreenedSource) -> bool {
        if self.limit_cause(source, Traffic::Exempt).is_some() {
            return self.drop_message(SourceLimitCause::Exempt.as_str());
        }
        holdline_metrics::source_limit_exempted_total().increment(1);
        true
    }
}

/// An address, and whether it is proved that something comes from there.
type ScreenedSource = (IpAddr, bool);
