//! Routes a request outside a call as if it were one, and builds its record.
//!
//! Invariant: such a request has no CDR, so it reaches a carrier only if that trunk opts in.

use bytes::Bytes;
use holdline_leg::LegView;
use holdline_leg::header_policy::{DIALOG_EVENT, MESSAGE_SUMMARY_EVENT};
use holdline_leg::reply::ErrorResponse;
use holdline_model::{
    Admit, Aor, CallId, CallRecord, Epoch, LegId, Millis, Name, StandaloneRecord, Step,
    Subscription, SubscriptionState, Target, Watch,
};
use holdline_routing::{Trunk, TrunkRole, Trust};
use holdline_sip::header::event::{event_package, token_and};
use holdline_sip::message::{HeaderName, Method};

use super::{Destinations, IdentifiedCall, NamedDialogs, OUT_OF_REACH, Router, Unroutable};
use crate::controller::DIALOG_INFO;
use crate::{DropReason, RejectReason};

const BAD_EVENT: Unroutable =
    Unroutable::Rejected(RejectReason::BadEvent.with(ErrorResponse::BadEvent));

impl Router<'_> {
    /// Builds the record of a MESSAGE, NOTIFY or SUBSCRIBE.
    pub(crate) fn standalone(
        &mut self,
        now: Millis,
        id: CallId,
        epoch: Epoch,
        call: &mut IdentifiedCall,
    ) -> Result<StandaloneRecord, Unroutable> {
        let message = call.request.message.clone();
        let method = message.method();
        let package = event_package(&message).ok_or(BAD_EVENT)?;
        let (_, event_id) = token_and(&message, HeaderName::Event, "id");
        let is_subscribe = *method == Method::Subscribe;
        let is_lamp = is_subscribe && package.eq_ignore_ascii_case(DIALOG_EVENT);
        let is_mailbox = package.eq_ignore_ascii_case(MESSAGE_SUMMARY_EVENT);
        // Other events are commands to a phone: `check-sync` restarts it.
        if *method == Method::Notify
            && !is_mailbox
            && self.env.routing.trust(&call.caller.trunk) != Trust::Internal
        {
            return Err(BAD_EVENT);
        }
        let (admit, watched) = match is_subscribe.then(|| self.user_at(now, call)).flatten() {
            Some(user) if is_lamp => (self.watching(id, call, &user)?, Some(user)),
            mailbox => {
                let destinations = self.destinations(now, call, mailbox)?;
                (self.relaying(now, id, call, destinations, is_lamp)?, None)
            }
        };
        let mut record = CallRecord::admitted(id, Step(0), epoch, now, &admit);
        record.invite = Bytes::new();
        if !is_subscribe {
            return Ok(StandaloneRecord { call: record, subscription: None, expires: now });
        }
        let tag = record.identifiers().caller_tag();
        let dialog =
            LegView::of(&record, LegId::Inbound).inbound_dialog(&message, &tag, self.env.hosts());
        if let Some(inbound) = record.legs.first_mut() {
            inbound.dialog = Some(Box::new(dialog));
        }
        let (state, expires) = match watched {
            Some(_) => (
                SubscriptionState::Active,
                now + self.registrar.subscription_time(message.expires()),
            ),
            None => (SubscriptionState::Pending, now),
        };
        let event = event_id.map_or_else(|| package.to_owned(), |id| format!("{package};id={id}"));
        let watch =
            watched.map(|user| Watch { user, sent: 0, dialogs: Vec::new(), is_delivered: false });
        Ok(StandaloneRecord {
            call: record,
            subscription: Some(Subscription { event, state, watch }),
            expires,
        })
    }

    /// Returns the user that a Request-URI stands for, by name or by a number. The numbers of a PBX
    /// stand for its extensions.
    fn user_at(&mut self, now: Millis, call: &IdentifiedCall) -> Option<Aor> {
        let message = &call.request.message;
        let uri = call.request.message.request_uri()?;
        if self.registrar.tenant_of(uri).is_some() {
            return self.registrar.local_aor(uri);
        }
        let mut numbers = self.screen(now, &call.caller, message, uri, None);
        // Only the user's own tenant may subscribe.
        numbers.take_rejection_if_leaving();
        self.deliver(now, &call.caller, &mut numbers, uri);
        let user = numbers.screened.user().filter(|user| !user.is_pbx)?.aor.clone();
        self.tenant_of(&user).map(|_| user)
    }

    /// Returns the user who sent a request, with its name or one of its numbers in From.
    fn sender_of(&self, call: &IdentifiedCall) -> Option<Aor> {
        let caller = &call.caller;
        let message = &call.request.message;
        let by_name = || self.registrar.placed_by(&caller.trunk, message.from().uri);
        super::calling_user(self.env, self.registrar, caller, message.from().uri).or_else(by_name)
    }

    /// Admits a subscription to the dialogs of a user, who must belong to the subscriber's tenant.
    fn watching(&self, id: CallId, call: &IdentifiedCall, user: &Aor) -> Result<Admit, Unroutable> {
        let flow = call.request.flow;
        let message = &call.request.message;
        let routing = &self.env.routing;
        if !self.tenant_of(user).is_some_and(|tenant| call.caller.belongs_to(routing, &tenant)) {
            return Err(OUT_OF_REACH);
        }
        let accepted = message.list(HeaderName::Accept);
        let is_ours = |range: &&str| {
            let range = range.split(';').next().unwrap_or_default().trim();
            [DIALOG_INFO, "application/*", "*/*"]
                .iter()
                .any(|media_type| media_type.eq_ignore_ascii_case(range))
        };
        if !accepted.is_empty() && !accepted.iter().any(is_ours) {
            return Err(Unroutable::Rejected(
                RejectReason::BadRequest.with(ErrorResponse::Status(406)),
            ));
        }
        let key = self.registrar.directory.identifier_key();
        Ok(Admit {
            tenant: call.caller.tenant.clone(),
            trunk: call.caller.trunk.clone(),
            from: self.sender_of(call).map(|user| format!("sip:{user}")).unwrap_or_default(),
            to: message.request_uri().unwrap_or_default().to_owned(),
            call_id: message.call_id().to_owned(),
            cseq: message.cseq().number,
            advertised: self.env.listeners.advertised(flow.local),
            signing_key: key.ok_or(Unroutable::Dropped(DropReason::NotOwner))?.for_call(id),
            ..Admit::blank(flow)
        })
    }

    /// Routes the request. A subscription to the `mailbox` of a user goes to the voicemail trunks of
    /// the user's tenant, if it has any.
    fn destinations(
        &mut self,
        now: Millis,
        call: &mut IdentifiedCall,
        mailbox: Option<Aor>,
    ) -> Result<Destinations, Unroutable> {
        let tenant = mailbox.as_ref().and_then(|user| self.tenant_of(user));
        let Some((user, tenant)) = mailbox.zip(tenant) else { return self.route(now, call) };
        let flow = call.request.flow;
        let message = &call.request.message;
        let routing = &self.env.routing;
        let names = &*self.env.names;
        let targets = self.selector.voicemail(routing, names, &tenant, user.user(), flow.local);
        let targets = self.env.reached_from(flow, targets);
        let Some(first) = targets.first() else {
            // The request would return to the phone that sent it.
            let is_own = self.sender_of(call) == Some(user);
            return if is_own { Err(BAD_EVENT) } else { self.route(now, call) };
        };
        if !call.caller.belongs_to(&self.env.routing, &tenant) {
            return Err(OUT_OF_REACH);
        }
        let number = message.request_uri().map(str::to_owned);
        call.named =
            NamedDialogs { target: Some(first.clone()), number, ..NamedDialogs::default() };
        let mut destinations = self.route(now, call)?;
        if !destinations.targets.is_empty() {
            destinations.targets = targets;
        }
        Ok(destinations)
    }

    /// Admits a request that is passed on to its targets.
    fn relaying(
        &mut self,
        now: Millis,
        id: CallId,
        call: &IdentifiedCall,
        mut destinations: Destinations,
        is_lamp: bool,
    ) -> Result<Admit, Unroutable> {
        let method = call.request.message.method();
        let caller = &call.caller;
        let routing = &self.env.routing;
        let had_targets = !destinations.targets.is_empty();
        destinations.targets.retain(|target| {
            routing.trunk(&target.trunk).is_none_or(|trunk| accepts(trunk, method))
        });
        if had_targets && destinations.targets.is_empty() {
            return Err(OUT_OF_REACH);
        }
        let screened = &destinations.numbers.screened;
        // Anyone may call and write to our numbers and users, but not watch or signal them.
        let server = routing.trunk(&caller.trunk).filter(|_| !is_lamp);
        let is_open = |tenant: &Name| {
            caller.belongs_to(routing, tenant) || server.is_some_and(|trunk| trunk.serves(tenant))
        };
        let is_allowed = |target: &Target| match &target.user {
            Some(user) => self.tenant_of(user).is_some_and(|tenant| is_open(&tenant)),
            None => routing.trunk(&target.trunk).is_some_and(|trunk| {
                (trunk.role == TrunkRole::Carrier && !is_lamp)
                    || trunk.role.owner(&trunk.tenant).is_some_and(is_open)
            }),
        };
        if *method != Method::Message
            && !(screened.payer().is_none_or(is_open)
                && destinations.targets.iter().all(is_allowed))
        {
            return Err(OUT_OF_REACH);
        }
        if *method == Method::Notify {
            to_every_device(&mut destinations.targets);
        }
        let (admit, _) = self.builder(now).admission(id, call.request.clone(), destinations)?;
        if !admit.targets.is_empty() {
            return Ok(admit);
        }
        Err(match admit.terms.as_ref().and_then(|terms| terms.rejection.as_ref()) {
            Some(cause) => {
                Unroutable::Rejected(RejectReason::Barred.with(ErrorResponse::Status(cause.status)))
            }
            // A user who has just been added is unknown to a node that lags.
            None => Unroutable::NoUser(RejectReason::NoRoute.with(ErrorResponse::NotFound)),
        })
    }

    fn tenant_of(&self, user: &Aor) -> Option<Name> {
        self.registrar.directory.user(user).ok().flatten().map(|user| user.tenant)
    }
}

/// Returns whether a trunk may be sent a request outside a call.
fn accepts(trunk: &Trunk, method: &Method) -> bool {
    trunk.role == TrunkRole::Customer
        || trunk.policy.accepts_messages
        || (trunk.policy.is_voicemail && *method != Method::Message)
}

/// Makes all devices of a user one round, whatever their q-values. Their further flows follow.
fn to_every_device(targets: &mut [Target]) {
    let devices: Vec<_> = targets.iter().map(|target| target.device).collect();
    for (index, target) in
        targets.iter_mut().enumerate().filter(|(_, target)| target.user.is_some())
    {
        target.parallel = target.device.is_none()
            || !devices.iter().take(index).any(|device| *device == target.device);
    }
    targets.sort_by_key(|target| !target.parallel);
    if let Some(first) = targets.first_mut() {
        first.parallel = false;
    }
}
