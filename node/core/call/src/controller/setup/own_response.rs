//! The 183 and the 200 with which the switch responds in place of a callee. They follow from the record.

use std::net::Ipv4Addr;

use bytes::Bytes;
use holdline_model::{CallRecord, Millis};
use holdline_sip::message::{Builder, HeaderName, Message};

use crate::controller::scope::Scope;
use crate::loopback;

/// Returns the SDP that stands for the switch's own in a leg's record. Only its direction has an effect.
pub(crate) fn stand_in_sdp() -> Bytes {
    loopback::sdp(Ipv4Addr::LOCALHOST.into()).into()
}

/// Returns whether our 183 is sent reliably: the caller requires that, or can answer our offer only so.
pub(crate) fn is_reliable(invite: &Message) -> bool {
    let lists = |name| invite.list(name).iter().any(|option| option.eq_ignore_ascii_case("100rel"));
    lists(HeaderName::Require) || (!invite.has_sdp() && lists(HeaderName::Supported))
}

/// Composes the response of [`holdline_model::Target::SWITCH`].
pub(crate) fn response(record: &CallRecord, invite: &Message, status: u16) -> Option<Message> {
    let mut builder = Builder::response_to(invite, status, "").to_tag(&record.own_tag());
    if status < 200 && is_reliable(invite) {
        builder = builder.header(HeaderName::Require, "100rel");
    }
    let builder = builder.header(HeaderName::ContentType, "application/sdp");
    Message::parse(builder.body(&stand_in_sdp())).ok()
}

/// Returns our committed 183, unless the caller has acknowledged it or its dialog is over.
pub(crate) fn early(record: &CallRecord) -> Option<Message> {
    record.own_early_dialog()?;
    let invite = Message::parse(record.invite.clone()).ok()?;
    (!is_reliable(&invite) || record.awaits_own_prack()).then(|| response(record, &invite, 183))?
}

/// Returns when to retransmit a reliable 183. The interval doubles (RFC 3262 section 3).
pub(crate) fn resend_at(cx: &Scope<'_>) -> Option<Millis> {
    let since = cx.record.own_audio()?.early_since.filter(|_| cx.record.awaits_own_prack())?;
    let t1_ms = u64::from(cx.env.options.timers.t1_ms());
    Some(cx.now.plus_ms(cx.now.since(since).saturating_add(t1_ms)))
}
