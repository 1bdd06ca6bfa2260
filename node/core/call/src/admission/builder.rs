//! Turns the targets that routing has found into what is committed. Each target gets its headers, the
//! edits of the rules, its price, its trunk's account, its signature and its transport, in that order.
//!
//! Invariant: no trunk is selected here, so building does not advance the load balancing.

use std::sync::Arc;

use holdline_leg::header_policy::{TrustBoundary, filter_headers, is_withheld};
use holdline_leg::{LegView, MAX_DATAGRAM_BYTES};
use holdline_model::limit::{Demand, ForeignCaller};
use holdline_model::{
    Admission, Admit, Aor, CallId, CallRecord, CallTerms, Cause, EndReason, Epoch, Format, LegId,
    Millis, Name, Presentation, RouteDecision, Step, Target, Verification, limits,
};
use holdline_registrar::{Registrar, USERS};
use holdline_routing::{Author, Routing, ScreenedCall, Steps, Trust, plain};
use holdline_sip::message::{Message, ReceivedRequest, Uri};

use super::numbers::{self, calling_user};
use super::parties::Parties;
use super::rewrite::Rewriter;
use super::stir::{Presented, StirCall, StirEditor};
use super::{
    CallNumbers, Caller, Destinations, Unroutable, account, application, emergency, rating, terms,
};
use crate::controller::{Outbox, rejection_of};
use crate::environment::Environment;
use crate::identity::{caller_id, diversion};
use crate::{DropReason, session_timer};

/// Builds the admission of one call, or completes the targets that a redirect adds to it. See
/// [`super::Router`] for the fields.
#[derive(Debug)]
pub(crate) struct AdmissionBuilder<'a> {
    pub(super) now: Millis,
    pub(super) env: &'a Environment,
    pub(super) registrar: &'a Registrar,
    pub(super) steps: &'a mut Steps,
    pub(super) out: &'a mut Outbox,
    pub(super) verification: Option<&'a Verification>,
    pub(super) presented: Option<&'a Presented>,
    pub(super) is_on_behalf: bool,
}

impl AdmissionBuilder<'_> {
    /// Builds the admission of a routed call. Returns it with the INVITE as it is stored.
    pub(crate) fn admission(
        &mut self,
        id: CallId,
        request: ReceivedRequest,
        destinations: Destinations,
    ) -> Result<(Admit, Message), Unroutable> {
        let ReceivedRequest { flow, message } = request;
        let Destinations { caller, reached, mut targets, otherwise, is_on_behalf, numbers } =
            destinations;
        let CallNumbers { caller: calling, screened } = numbers;
        for target in &mut targets {
            target.fields.extend(numbers::diversion(self.env, &screened, target.flow));
        }
        // The entry that forms the cluster creates both the key and the slots.
        let key = self.registrar.directory.identifier_key();
        let key = key.ok_or(Unroutable::Dropped(DropReason::NotOwner))?;
        let least = targets.iter().map(|target| self.env.routing.trust(&target.trunk)).min();
        // Emergency services need the caller's identity.
        let to = if screened.is_emergency { Trust::Internal } else { least.unwrap_or_default() };
        let message = self.filtered(&caller, ReceivedRequest { flow, message }, to, is_on_behalf);
        let message = message.ok_or(Unroutable::Dropped(DropReason::Unanswerable))?;
        let timer = session_timer::fields(&self.env.options, &message);
        let presentation = Presentation {
            is_withheld: is_withheld(&message),
            // The CDR names the forwarding number even if privacy keeps it from the targets.
            diverted_by: diversion::diverted_by(targets.first(), &message)
                .or_else(|| caller.forwarding.as_ref()?.diverted_by()),
            forwarded_caller: caller.forwarding.as_ref().map(|call| call.caller.as_str().into()),
        };
        let forwarding = caller.forwarding.as_ref().map(|call| call.number.as_str());
        for target in &mut targets {
            target.fields.extend(timer.iter().cloned());
            if !is_on_behalf && caller.trunk.as_str() == USERS {
                let user = caller.user.as_ref();
                target.fields.extend(self.asserted(user, forwarding, target, &message));
            }
            self.translate_history(target, &message);
        }
        let received = message.request_uri().unwrap_or_default();
        let dialled = reached.as_deref().unwrap_or_else(|| screened.routed_uri(received));
        let called = Routing::number(dialled);
        // Normalized, so that CDRs can be searched and rated by number.
        let from = plain(message.from().uri).into_owned();
        let mut to = plain(dialled).into_owned();
        let mut emergency_throttled = false;
        if screened.is_emergency {
            to = emergency::without_parameters(&to);
            let rate = self.env.emergency_rate.as_ref();
            emergency_throttled =
                rate.is_some_and(|rate| !rate.passes_limits(&caller.tenant, flow.peer.ip()));
        }
        let mut admit = Admit {
            tenant: screened.payer().unwrap_or(&caller.tenant).clone(),
            trunk: caller.trunk.clone(),
            from,
            to,
            call_id: message.call_id().to_owned(),
            from_tag: message.from().tag.unwrap_or_default().to_owned(),
            cseq: message.cseq().number,
            branch: message.top_via().branch.unwrap_or_default().to_owned(),
            flow,
            invite: message.bytes().clone(),
            caller_id: String::new(),
            presentation,
            recordings: Vec::new(),
            targets,
            answer_by: self.now + self.env.options.answer_timeout,
            utc_offset: self.env.utc_offset,
            demand: Demand {
                pop: self.env.options.pop.clone(),
                caller: calling,
                is_emergency: screened.is_emergency,
                emergency_throttled,
                foreign_caller: foreign_caller(&caller, &screened, received),
                called,
            },
            timer: self.env.options.session_timer,
            advertised: self.env.listeners.advertised(flow.local),
            signing_key: key.for_call(id),
            redirect: otherwise,
            terms: None,
            program: None,
            key: None,
        };
        admit.caller_id = self.caller_id(&caller, &admit, &message);
        let to = self.callee(&admit.trunk, &admit.demand, &admit.to, &message);
        for target in admit.targets.iter_mut().filter(|target| target.to.is_none()) {
            target.to.clone_from(&to);
        }
        let details = || {
            let rules = self.env.routing.inbound_rules(&caller.trunk, &caller.tenant);
            application::details(&admit, &message, rules, self.verification)
        };
        admit.program =
            application::program(&self.env.routing, &admit, &screened, details).map(Box::new);
        self.apply_rules(id, &mut admit, &message, &caller, &screened, reached.is_some());
        account::adapt_call(self.env, self.registrar, &mut admit, &message);
        let now = self.now;
        self.stir().complete(now, id, &mut admit, &message);
        super::rescue::keep_headers(&self.env.routing, &mut admit.targets, &message);
        self.avoid_large_datagrams(id, &mut admit, &message);
        Ok((admit, message))
    }

    /// Returns an INVITE as it is stored. One copy serves all targets, so `to` is the trust of the least
    /// trusted. Returns `None` if the result does not parse.
    fn filtered(
        &self,
        caller: &Caller,
        request: ReceivedRequest,
        to: Trust,
        is_on_behalf: bool,
    ) -> Option<Message> {
        let message = filter_headers(request.message, || {
            let from =
                if is_on_behalf { Trust::Trusted } else { self.env.routing.trust(&caller.trunk) };
            TrustBoundary { from, to, is_withheld: false }
        })?;
        if is_on_behalf {
            return Some(message);
        }
        let parties = Parties { env: self.env, registrar: self.registrar };
        let message = parties.screen_referrer(self.now, caller, request.flow, message)?;
        match &caller.forwarding {
            Some(forwarding) => forwarding.added_to(message, to),
            None => Some(message),
        }
    }

    /// Returns the default From of a call. See [`caller_id::of`].
    fn caller_id(&self, caller: &Caller, admit: &Admit, invite: &Message) -> String {
        let first = admit.targets.first().map_or(admit.flow, |target| target.flow);
        let ours = self.env.listeners.contact(first, None).flow.local.ip();
        let identity = caller_id::of(admit, invite, ours);
        let Some(forwarding) = &caller.forwarding else { return identity };
        let rules = self.env.routing.inbound_rules(&caller.trunk, &caller.tenant);
        forwarding.presented(&identity, invite, rules, ours)
    }

    /// Builds the admission of a party that the switch dials, or returns why it may not.
    pub(super) fn dialable(
        &mut self,
        id: CallId,
        request: ReceivedRequest,
        destinations: Destinations,
    ) -> Result<(Admit, Message), Cause> {
        let (mut admit, invite) =
            self.admission(id, request, destinations).map_err(Unroutable::cause)?;
        let denied = |text: &str| Err(EndReason::NotPermitted.cause_with(403, text));
        if admit.demand.is_emergency {
            return denied("the switch does not dial emergency numbers by itself");
        }
        if admit.program.is_some() {
            return denied("the number is handed to an application, which cannot be dialed");
        }
        if admit.targets.is_empty() {
            let record = CallRecord::admitted(id, Step(0), Epoch(0), self.now, &admit);
            return Err(rejection_of(&record).0);
        }
        for target in &mut admit.targets {
            target.from.get_or_insert_with(|| admit.caller_id.clone());
            target.to.get_or_insert_with(|| format!("<{}>", admit.to));
        }
        Ok((admit, invite))
    }

    /// Completes an additional target with the headers that admission adds to the initial ones.
    pub(super) fn further(&mut self, rewriter: Rewriter<'_>, mut target: Target) -> Option<Target> {
        let Rewriter { record, invite, .. } = rewriter;
        target.parallel = false;
        let Admission { trunk, demand, to, .. } = &record.admission;
        target.to = self.callee(trunk, demand, to, invite);
        if target.trunk.as_str() == USERS && is_withheld(invite) {
            target.from = Some(caller_id::ANONYMOUS.to_owned());
        }
        target.fields.extend(session_timer::fields(&self.env.options, invite));
        if !self.is_on_behalf && trunk.as_str() == USERS {
            let user = record.terms().and_then(|terms| terms.calling_user.as_ref());
            let presented = record.admission.presentation.forwarded_caller.as_ref();
            let forwarding = presented.map(|_| demand.caller.as_str());
            target.fields.extend(self.asserted(user, forwarding, &target, invite));
        }
        self.translate_history(&mut target, invite);
        let mut target = rewriter.target(target, self.steps)?;
        account::adapt(
            self.env,
            self.registrar,
            std::slice::from_mut(&mut target),
            &record.admission.caller_id,
            invite,
        );
        Some(target)
    }

    /// Signs the additional targets of a call, and avoids large datagrams, as admission does.
    pub(super) fn finished(
        &mut self,
        record: &CallRecord,
        targets: Vec<Target>,
        invite: &Message,
    ) -> Vec<Target> {
        let now = self.now;
        let mut call = StirCall::of(record.call, &record.admission, invite);
        let mut extended = record.clone();
        extended
            .targets
            .extend(targets.into_iter().map(|target| self.stir().target(now, &mut call, target)));
        self.with_tcp_targets(&extended, record.targets.len(), invite)
    }

    /// Returns a target that has only the edits of the caller's inbound rules, or `None` if those are too
    /// large. The rules are written into targets, and a call to an application is admitted without any.
    pub(super) fn after_inbound_rules(
        &mut self,
        record: &CallRecord,
        invite: &Message,
    ) -> Option<Target> {
        let admission = &record.admission;
        let tenant = admission.calling_tenant();
        let caller = Caller::new(tenant.clone(), admission.trunk.clone());
        let origin = caller.origin(self.now, self.env, &admission.demand.caller, self.verification);
        let routing = &self.env.routing;
        let rewriter =
            Rewriter { routing, route: None, record, invite, origin, is_on_behalf: false };
        let target = Target::new(USERS.into(), admission.flow, admission.to.clone());
        rewriter.target(target, self.steps)
    }

    /// Writes the result of the rules into an admission. `replaces` is set for an INVITE with
    /// Replaces, which has no route.
    fn apply_rules(
        &mut self,
        id: CallId,
        admit: &mut Admit,
        invite: &Message,
        caller: &Caller,
        screened: &ScreenedCall,
        replaces: bool,
    ) {
        let routing = &*self.env.routing;
        let calling_user = calling_user(self.env, self.registrar, caller, invite.from().uri);
        let is_received = self.is_received(caller, screened);
        let is_plain = screened.rejection.is_none()
            && calling_user.is_none()
            && screened.forwards.is_empty()
            && !is_received;
        if routing.version() == 0
            && !routing.has_rules()
            && !routing.has_announcements()
            && !routing.has_recording()
            && is_plain
        {
            return;
        }
        let origin = caller.origin(self.now, self.env, &admit.demand.caller, self.verification);
        let is_routed =
            !replaces && admit.targets.first().is_some_and(|target| target.trunk.as_str() != USERS);
        let route = routing.route(&admit.to, &screened.routed(origin)).filter(|_| is_routed);
        let mut rejection = screened.rejection.clone();
        let mut longest = None;
        if routing.has_rules() {
            let record = CallRecord::admitted(id, Step(0), Epoch(0), self.now, admit);
            let rewriter = Rewriter {
                routing,
                route,
                record: &record,
                invite,
                origin,
                is_on_behalf: self.is_on_behalf,
            };
            longest = rewriter.max_duration();
            match rewriter.all(self.steps) {
                Some(targets) => admit.targets = targets,
                // Send an emergency call without the edits rather than reject it.
                None if screened.is_emergency => {}
                None => {
                    admit.targets.clear();
                    rejection = Some(EndReason::HeadersTooLarge.cause(513));
                }
            }
        }
        let calling = admit.demand.caller.clone();
        let origin =
            screened.routed(caller.origin(self.now, self.env, &calling, self.verification));
        let received = invite.request_uri().unwrap_or_default();
        let dialed = Routing::number(screened.uri.as_deref().unwrap_or(received));
        let receiver =
            is_received.then(|| rating::receiver(routing, self.registrar, admit, &dialed, &origin));
        let forwards = &screened.forwards;
        let (pricing, unsold) = rating::price(
            routing,
            self.registrar,
            admit,
            forwards,
            &origin,
            is_received,
            self.steps,
        );
        let currency = routing.currency_of(receiver.as_ref().unwrap_or(&admit.tenant));
        let mut rejection = rejection.or(unsold);
        let mut charges = Vec::new();
        let is_connected = !admit.targets.is_empty() || admit.program.is_some();
        if is_connected
            && rejection.is_none()
            && !(self.is_on_behalf || replaces || screened.is_emergency)
        {
            let origin = caller.origin(self.now, self.env, &calling, self.verification);
            match rating::side_charges(
                routing,
                admit,
                &dialed,
                &origin,
                receiver.as_ref(),
                self.steps,
            ) {
                Ok(found) => charges = found,
                Err(cause) => {
                    admit.targets.clear();
                    rejection = Some(cause);
                }
            }
        }
        admit.program.take_if(|_| rejection.is_some());
        charges.extend(receiver.map(rating::received_by));
        let mut decision = terms::decision(routing, route, admit, invite, caller, screened);
        decision.hides_caller |= is_received && admit.presentation.is_withheld;
        let max_duration = longest.into_iter().chain(self.env.options.max_call_duration).min();
        admit.terms = Some(Arc::new(CallTerms {
            decision: RouteDecision { pricing, currency, ..decision },
            interim_interval: self.env.options.interim_interval,
            max_duration: max_duration.filter(|_| !screened.is_emergency),
            rejection,
            calling_user,
            number: terms::number(screened, charges),
            trunks: terms::trunks(routing, admit),
            sounds: None,
        }));
    }

    /// Returns whether a call comes from a carrier without a tenant, and no tenant pays for forwarding it.
    fn is_received(&self, caller: &Caller, screened: &ScreenedCall) -> bool {
        let trunk = self.env.routing.trunk(&caller.trunk);
        trunk.is_some_and(|trunk| trunk.role.owner(&trunk.tenant).is_none())
            && screened.payer().is_none()
            && !self.is_on_behalf
            && self.env.format >= Format::V2
    }

    /// Returns the To for a call from the trunk `from`. See [`caller_id::callee`].
    fn callee(&self, from: &Name, demand: &Demand, to: &str, invite: &Message) -> Option<String> {
        let author = match self.env.routing.is_network(from) {
            _ if demand.is_emergency => Author::Emergency,
            true => Author::Network,
            false => Author::Subscriber,
        };
        caller_id::callee(to, invite, author)
    }

    /// Returns the P-Asserted-Identity header for a user's call to a target in the trust domain (RFC
    /// 3325 section 5). `forwarding` is the user's own number, if From has none of its own.
    fn asserted(
        &self,
        user: Option<&Aor>,
        forwarding: Option<&str>,
        target: &Target,
        invite: &Message,
    ) -> Option<String> {
        if self.env.routing.trust(&target.trunk) != Trust::Internal {
            return None;
        }
        let from = invite.from().uri;
        let name = Uri::parse(from).ok()?.user?;
        // Without privacy, the callee would be shown the user in place of what From has.
        if forwarding.is_some() && !(caller_id::is_anonymous_number(name) && is_withheld(invite)) {
            return None;
        }
        let aor = match user {
            // The host in From is the sender's choice.
            Some(user) => Aor::new(forwarding.unwrap_or(name), user.domain()).ok()?,
            None => self.registrar.local_aor(from)?,
        };
        Some(format!("P-Asserted-Identity: <sip:{}>", aor.as_str()))
    }

    /// Gives a target the headers in which its trunk expects the history of a forwarded call.
    fn translate_history(&self, target: &mut Target, invite: &Message) {
        let policy = self.env.routing.trunk(&target.trunk).map(|trunk| trunk.policy.diversion);
        diversion::translate(policy.unwrap_or_default(), target, invite);
    }

    /// Inserts a TCP target before each UDP target for which our INVITE would be too large.
    fn avoid_large_datagrams(&self, call: CallId, admit: &mut Admit, invite: &Message) {
        // Fast path: our INVITE differs from the caller's mainly in Via, Contact and our edits.
        let edits = admit.targets.iter().map(Target::edited_bytes).max().unwrap_or(0);
        if !self.env.options.large_over_tcp || invite.bytes().len() + edits < MAX_DATAGRAM_BYTES / 2
        {
            return;
        }
        let record = CallRecord::admitted(call, Step(0), Epoch(0), self.now, admit);
        admit.targets = self.with_tcp_targets(&record, 0, invite);
        admit.targets.truncate(limits::MAX_TARGETS);
    }

    /// Returns the targets of a record from index `first` on, with the TCP targets inserted.
    fn with_tcp_targets(&self, record: &CallRecord, first: usize, invite: &Message) -> Vec<Target> {
        let mut targets = Vec::new();
        // Failover targets usually differ only in their URI, so one INVITE gives the size of all.
        let mut measured: Option<(LegView<'_>, usize)> = None;
        let mut size_of = |target: &Target, index| {
            let leg = LegView::of(record, LegId::Outbound(index));
            let measure = || leg.invite(invite, false)?.len().checked_sub(target.uri.len());
            let known = measured.filter(|(other, _)| leg.has_invite_size_of(other));
            let without_uri = known.map(|(_, size)| size).or_else(measure)?;
            debug_assert_eq!(Some(without_uri), measure());
            measured = Some((leg, without_uri));
            Some(without_uri + target.uri.len())
        };
        for (target, index) in record.targets.iter().zip(0_u16..).skip(first) {
            let is_alone = !record.is_branch(index) && target.asleep.is_none();
            let size = is_alone.then(|| size_of(target, index)).flatten();
            let tcp = size.and_then(|size| self.env.large().instead(self.now, target.flow, size));
            targets.extend(tcp.map(|flow| Target { flow, ..target.clone() }));
            targets.push(target.clone());
        }
        targets
    }

    fn stir(&mut self) -> StirEditor<'_> {
        StirEditor {
            env: self.env,
            steps: self.steps,
            out: self.out,
            verification: self.verification,
            presented: self.presented,
        }
    }
}

/// Returns the caller of the URI `received`, if another tenant forwards the call and pays for it.
fn foreign_caller(
    caller: &Caller,
    screened: &ScreenedCall,
    received: &str,
) -> Option<Box<ForeignCaller>> {
    (!screened.is_paid_by(&caller.tenant)).then(|| {
        let called = Routing::number(screened.uri.as_deref().unwrap_or(received));
        Box::new(ForeignCaller { tenant: caller.tenant.clone(), called })
    })
}
