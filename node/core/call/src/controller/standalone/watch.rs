//! Busy lamps: the switch as the notifier of the dialog event package (RFC 4235).
//!
//! The state is read from the replicated calls, whichever nodes own them. Each NOTIFY has the full
//! state, and only one is in progress at a time. It names neither the other party nor a dialog's
//! Call-ID and tags, with which a subscriber could take the call over.
//!
//! Invariant: the CSeq number and version of a NOTIFY are committed before it is sent, and a
//! successor continues with the next ones.

use std::fmt::Write as _;

use holdline_guard::WorkKind;
use holdline_leg::{Content, Request, RequestKind, Served};
use holdline_model::{
    Aor, CallRecord, LegId, LegState, Millis, Phase, SubscriptionEnd, SubscriptionState, Watch,
    WatchedDialog, WatchedState,
};
use holdline_registrar::Unreadable;
use holdline_sip::message::{HeaderName, Method, ReceivedRequest};

use super::{Standalone, ends_subscription};
use crate::controller::Ctx;

/// The media type of our documents.
pub(crate) const DIALOG_INFO: &str = "application/dialog-info+xml";

/// The maximum number of dialogs in a document, which keeps a NOTIFY within one datagram.
const MAX_DIALOGS: usize = 4;

/// How long after a 5xx, or after the state was unreadable, a NOTIFY is tried again.
const RETRY_MS: u64 = 10_000;

/// How long a NOTIFY's delivery stays uncommitted. A successor sends another NOTIFY without it.
const LAZY_COMMIT_MS: u64 = 5_000;

impl Standalone {
    /// Returns when [`Standalone::run_watch`] has work.
    pub(super) fn watch_timer(&self) -> Option<Millis> {
        let watch = self.record.watch()?;
        let is_active = self.subscription_state() == Some(SubscriptionState::Active);
        let is_needed = (is_active || !watch.is_delivered) && !self.is_notifying();
        let check = self.check_at.filter(|_| is_needed);
        check.into_iter().chain(is_active.then_some(self.record.expires)).min()
    }

    fn is_notifying(&self) -> bool {
        self.state(LegId::Inbound).is_some_and(|leg| leg.sent().next().is_some())
    }

    fn watch_mut(&mut self) -> Option<&mut Watch> {
        self.record.subscription.as_mut()?.watch.as_mut()
    }

    /// Handles a SUBSCRIBE within the dialog. With `Expires: 0` it ends the subscription.
    pub(super) fn refresh(&mut self, cx: &mut Ctx<'_>, request: ReceivedRequest) {
        let key = Served::Other(request.message.cseq().number);
        self.record.expires = cx.now + cx.users.subscription_time(request.message.expires());
        self.leg(cx, LegId::Inbound).serve(key, request, None);
        self.accept(cx, key);
        let Some(watch) = self.watch_mut() else { return };
        watch.is_delivered = false;
        // The previous NOTIFY may be going to an address that the subscriber has left.
        let previous = RequestKind::Own(watch.sent);
        self.leg(cx, LegId::Inbound).leg.finish(previous);
        self.commits.is_dirty = true;
        self.check_by(cx.now);
    }

    /// Handles the final response to our NOTIFY.
    pub(super) fn notified(&mut self, cx: &mut Ctx<'_>, status: u16) {
        let is_active = self.subscription_state() == Some(SubscriptionState::Active);
        if ends_subscription(status) {
            self.end(cx, SubscriptionEnd::Rejected);
        } else if is_active && (500..600).contains(&status) {
            self.check_at = Some(cx.now.plus_ms(RETRY_MS));
        } else if let Some(watch) = self.watch_mut() {
            watch.is_delivered = true;
            watch.dialogs.retain(|dialog| dialog.state != WatchedState::Terminated);
            self.commits.at.get_or_insert(cx.now.plus_ms(LAZY_COMMIT_MS));
        }
    }

    /// Ends an expired subscription, and sends a NOTIFY if the subscriber is not up to date.
    pub(super) fn run_watch(&mut self, cx: &mut Ctx<'_>) {
        if self.watch_timer().is_none_or(|at| cx.now < at) {
            return;
        }
        let Some(watch) = self.record.watch().cloned() else { return };
        // A NOTIFY that a refresh or the end has made due is never delayed.
        let may_wait = watch.is_delivered && cx.now < self.record.expires;
        let quota = if may_wait { self.quota(cx) } else { None };
        let nonce = self.record.call.call.nonce;
        self.check_at = quota.and_then(|quota| quota.retry_at(cx.now, WorkKind::Background, nonce));
        if self.check_at.is_some() {
            return;
        }
        let found = self.is_authorized(cx, &watch.user).and_then(|is_authorized| {
            let calls = is_authorized.then(|| cx.users.directory.calls_of(&watch.user));
            calls.transpose()
        });
        match &found {
            Ok(None) => self.end_with_notify(cx, SubscriptionEnd::Terminated),
            _ if self.record.expires <= cx.now => {
                self.end_with_notify(cx, SubscriptionEnd::Expired)
            }
            _ => {}
        }
        let Ok(calls) = found else { return self.check_by(cx.now.plus_ms(RETRY_MS)) };
        let mut dialogs = dialogs_of(&watch.user, &calls.unwrap_or_default());
        let is_delivered = self.record.watch().is_some_and(|watch| watch.is_delivered);
        if is_delivered && watch.dialogs == dialogs {
            return;
        }
        // Many phones look at one dialog only, so an ended one must not appear beside a live one.
        if dialogs.is_empty() {
            let ended = watch.dialogs.iter();
            dialogs.extend(
                ended.map(|dialog| WatchedDialog { state: WatchedState::Terminated, ..*dialog }),
            );
        }
        self.notify(
            cx,
            Watch { sent: watch.sent.saturating_add(1), dialogs, is_delivered: false, ..watch },
        );
    }

    fn end_with_notify(&mut self, cx: &mut Ctx<'_>, why: SubscriptionEnd) {
        if self.subscription_state() == Some(SubscriptionState::Active) {
            let previous = RequestKind::Own(self.record.watch().map_or(0, |watch| watch.sent));
            self.leg(cx, LegId::Inbound).leg.finish(previous);
            self.end(cx, why);
        }
    }

    /// Returns whether the subscriber and the watched user still belong to the same tenant.
    fn is_authorized(&self, cx: &Ctx<'_>, watched: &Aor) -> Result<bool, Unreadable> {
        let admission = &self.record.call.admission;
        let tenant_of = |user| Ok(cx.users.directory.user(user)?.map(|user| user.tenant));
        let sender = self.record.sender();
        let subscriber = match &sender {
            Some(user) => tenant_of(user)?,
            None => cx.env.routing.trunk(&admission.trunk).map(|trunk| trunk.tenant.clone()),
        };
        Ok([subscriber, tenant_of(watched)?]
            .iter()
            .all(|tenant| tenant.as_ref() == Some(&admission.tenant)))
    }

    fn notify(&mut self, cx: &mut Ctx<'_>, watch: Watch) {
        let left = self.record.expires.since(cx.now).div_ceil(1_000);
        let kind = RequestKind::Own(watch.sent);
        let body = document(&self.record.call.admission.to, &watch);
        let Some(subscription) = &mut self.record.subscription else { return };
        let state = match subscription.state {
            SubscriptionState::Pending | SubscriptionState::Active => {
                format!("active;expires={left}")
            }
            SubscriptionState::Ended(SubscriptionEnd::Terminated) => {
                "terminated;reason=noresource".to_owned()
            }
            SubscriptionState::Ended(_) => "terminated;reason=timeout".to_owned(),
        };
        let event = subscription.event.clone();
        subscription.watch = Some(watch);
        self.commits.is_dirty = true;
        let mut leg = self.leg(cx, LegId::Inbound);
        let Some(dialog) = leg.view.dialog() else { return };
        let fields = [
            (HeaderName::Event, event),
            (HeaderName::SubscriptionState, state),
            (HeaderName::ContentType, DIALOG_INFO.to_owned()),
        ];
        let fields = fields.map(|(name, value)| (name, value.into_bytes())).into();
        let request = Request::new(kind, Method::Notify, Content::Body(body.as_bytes()));
        leg.send(dialog, Request { fields, ..request }, None);
    }
}

/// Returns a user's dialogs, early ones first. All of the user's devices that ring for one call
/// count as one dialog.
fn dialogs_of(user: &Aor, calls: &[CallRecord]) -> Vec<WatchedDialog> {
    let mut dialogs = Vec::new();
    for record in calls.iter().filter(|call| call.phase != Phase::Finished) {
        for leg in record.legs.iter().filter(|leg| record.user_of(leg.id).as_ref() == Some(user)) {
            let state = match leg.state {
                LegState::Inviting => WatchedState::Early,
                LegState::Joining | LegState::Connected => WatchedState::Confirmed,
                LegState::Canceling | LegState::Releasing | LegState::Closed => continue,
            };
            let party = record.target(leg.id).map(|target| target.party);
            dialogs.push(WatchedDialog { state, call: record.call, party });
        }
    }
    dialogs.sort();
    dialogs.dedup();
    dialogs.truncate(MAX_DIALOGS);
    dialogs
}

/// Builds the dialog-info document (RFC 4235 section 4.1). `entity` is the URI that was subscribed to.
fn document(entity: &str, watch: &Watch) -> String {
    let entity = entity.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;");
    let version = watch.sent.saturating_sub(1);
    let mut text = format!(
        "<?xml version=\"1.0\"?>\n<dialog-info xmlns=\"urn:ietf:params:xml:ns:dialog-info\" \
         version=\"{version}\" state=\"full\" entity=\"{entity}\">\n"
    );
    for WatchedDialog { state, call, party } in &watch.dialogs {
        let direction = if party.is_some() { "recipient" } else { "initiator" };
        let party = party.map_or(0, |index| u16::from(index) + 1);
        let state = state.as_str();
        // Writing to a `String` cannot fail.
        _ = writeln!(
            text,
            "<dialog id=\"{call}-{party}\" direction=\"{direction}\"><state>{state}</state></dialog>"
        );
    }
    text + "</dialog-info>\n"
}
