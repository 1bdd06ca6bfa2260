//! Route tests: a throwaway engine routes a synthetic INVITE and explains its decisions.
//!
//! The test runs the same code as a real call, so the two cannot diverge.

use std::sync::Arc;

use holdline_leg::LegView;
use holdline_model::{
    Aor, CallId, CallRecord, Cause, EndReason, Epoch, Flow, LegId, Millis, Name, SlotId, Step,
    Target,
};
use holdline_routing::{RouteExplanation, Routing, Steps, TestedCall, TrunksView};
use holdline_sip::message::{HeaderName, Message};

use super::CallEngine;
use super::identify::without_tech_prefix;
use crate::USERS;
use crate::admission::{
    Caller, IdentifiedCall, NamedDialogs, Router, Unroutable, synthetic_invite,
};
use crate::controller::rejection_of;

impl CallEngine {
    /// Routes a call as if it had arrived on `flow` and been authenticated. This consumes the
    /// engine, so create one for the purpose.
    #[must_use]
    pub fn explain(
        mut self,
        call: &TestedCall,
        now: Millis,
        flow: Flow,
        view: &TrunksView,
    ) -> RouteExplanation {
        self.steps = Steps::recording();
        self.selector.set_view(Arc::new(view.clone()));
        self.env.options.pop = call.pop.clone().unwrap_or(self.env.options.pop);
        let mut found =
            RouteExplanation { version: self.env.routing.version(), ..RouteExplanation::default() };
        let at = call.at.map_or(now, |at| self.env.utc_offset.to_cluster(at));
        match route(call, &mut self, at, flow) {
            Ok(record) if record.targets.is_empty() && record.program.is_none() => {
                found.rejection = Some(rejection_of(&record).0);
                found.record = Some(record);
            }
            Ok(record) => {
                let headers = (0..).map(|attempt| headers(&record, attempt).unwrap_or_default());
                found.targets = record.targets.iter().cloned().zip(headers).collect();
                if let Some(longest) = record
                    .terms()
                    .map_or(self.env.options.max_call_duration, |terms| terms.max_duration)
                {
                    self.steps.record(|| format!("maximum duration {} s", longest.as_secs()));
                }
                found.record = Some(record);
            }
            Err(cause) => found.rejection = Some(cause),
        }
        RouteExplanation { steps: self.steps.into_sentences(), ..found }
    }
}

/// Rejects a call for which no user of `tenant` could authenticate. If its From is foreign, returns
/// the user who claims to forward it.
fn authenticate(
    tested: &TestedCall,
    router: &Router<'_>,
    tenant: &Name,
    invite: &Message,
) -> Result<Option<Aor>, Cause> {
    if !router.registrar.directory.has_tenant(tenant) {
        return Err(forbidden(EndReason::Suspended, format!("tenant {tenant} does not exist")));
    }
    let from = invite.from().uri;
    if tested.is_past_caller || !router.is_foreign_number(tenant, from) {
        return Ok(None);
    }
    let text = format!("{} is not a number of tenant {tenant}", Routing::number(from));
    let user = router.forwarding_user(tenant, invite);
    user.map(Some).ok_or_else(|| forbidden(EndReason::OtherUser, text))
}

/// Returns the record that would be proposed for a call, or the cause of its stateless rejection.
fn route(
    tested: &TestedCall,
    engine: &mut CallEngine,
    now: Millis,
    flow: Flow,
) -> Result<CallRecord, Cause> {
    let [from, to] = [&tested.from, &tested.to]
        .map(|uri| uri.replace(TestedCall::HERE, &format!("@{}", flow.local)));
    let request = synthetic_invite(flow, &from, &to, &tested.headers, None)?;
    let trunk = tested.trunk.clone().unwrap_or_else(|| USERS.into());
    let tenant = engine.registrar.tenant_of(&tested.from).unwrap_or_else(|| tested.tenant.clone());
    let mut router = engine.router();
    let user = match tested.trunk {
        Some(_) => None,
        None => authenticate(tested, &router, &tenant, &request.message)?,
    };
    let current = router.caller_now(&trunk, &tenant);
    if let Some(Caller { tenant, .. }) = &current {
        let source =
            tested.trunk.as_ref().map_or("a user".to_owned(), |trunk| format!("trunk \"{trunk}\""));
        router.steps.record(|| {
            let pop = &router.env.options.pop;
            match router.env.routing.is_carrier(&trunk) {
                true => format!("call from {source}, a carrier, at PoP {pop}"),
                false => format!("call from {source}, tenant {tenant}, at PoP {pop}"),
            }
        });
    }
    let id = CallId { slot: SlotId(0), nonce: 0 };
    let named = NamedDialogs::default();
    let is_claimed_by_user = user.is_some();
    let caller = match user {
        Some(user) => Caller::of_user(tenant, user),
        None => current.unwrap_or_else(|| Caller::new(tenant, trunk)),
    };
    let request = match tested.is_past_callee {
        true => request,
        false => without_tech_prefix(&router.env.routing, &caller, request),
    };
    let mut call = IdentifiedCall { request, slot: id.slot, caller, named };
    if !router.authorize_from(now, &mut call) && is_claimed_by_user {
        let text = "a forwarded call needs the active call that it continues, or an own number in Diversion";
        return Err(forbidden(EndReason::OtherUser, text.to_owned()));
    }
    let destinations = router.route(now, &call).map_err(Unroutable::cause)?;
    let admission = router.builder(now).admission(id, call.request, destinations);
    let (admit, _) = admission.map_err(Unroutable::cause)?;
    Ok(CallRecord::admitted(id, Step(0), Epoch(1), now, &admit))
}

fn forbidden(reason: EndReason, text: String) -> Cause {
    Cause { reason, status: 403, text: text.into() }
}

/// Returns the headers of the INVITE to a target, omitting values that differ for every call.
fn headers(record: &CallRecord, attempt: u16) -> Option<Vec<String>> {
    use HeaderName as H;
    let received = Message::parse(record.invite.clone()).ok()?;
    let ours = LegView::of(record, LegId::Outbound(attempt))
        .invite(&received, record.is_branch(attempt))?;
    let ours = Message::parse(ours).ok()?;
    let tag = format!(";tag={}", record.identifiers().outbound_tag(Target::CALLEE));
    let fields = ours
        .headers()
        .filter(|header| !matches!(header.name, H::Via | H::CallId | H::CSeq | H::ContentLength));
    Some(
        fields
            .map(|header| {
                format!(
                    "{}: {}",
                    header.raw_name,
                    String::from_utf8_lossy(header.value).replace(&tag, "")
                )
            })
            .collect(),
    )
}
