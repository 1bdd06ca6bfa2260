//! Route tests: a throwaway engine routes a synthetic INVITE and explains its decisions.
//!
//! The test runs the same code as a real call, so the two cannot diverge.

use std::sync::Arc;

use holdline_leg::LegView;
use holdline_model::{
    Aor, CallId, CallRecord, Cause, EndReason, Epoch, Flow, LegId, Millis, Name, SlotId, Step,
    Target,
};
use holdline_routing::{Routing, Steps, TrunksView};
use holdline_sip::message::{HeaderName, Message};

use super::CallEngine;
use super::identify::without_tech_prefix;
use crate::USERS;
use crate::admission::{
    Caller, IdentifiedCall, NamedDialogs, Router, Unroutable, synthetic_invite,
};
use crate::controller::rejection_of;

/// The hypothetical call of a route test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TestedCall {
    /// The caller's URI.
    pub from: String,
    /// Whether `from` is that of a past call, which may have presented another party.
    pub is_past_caller: bool,
    /// The Request-URI.
    pub to: String,
    /// Whether `to` is that of a past call, whose technical prefix is already removed.
    pub is_past_callee: bool,
    /// The inbound trunk, or `None` for a call from a user.
    pub trunk: Option<Name>,
    /// The tenant to assume if `from` is not a known user.
    pub tenant: Name,
    /// Additional headers for the INVITE.
    pub headers: Vec<(String, String)>,
    /// The ingress PoP, or `None` for the engine's own.
    pub pop: Option<Name>,
    /// The time of the call, or `None` for now.
    pub at: Option<Millis>,
}

/// The result of a route test.
#[derive(Clone, Debug, Default)]
pub struct RouteExplanation {
    /// The configuration version used.
    pub version: u64,
    /// The routing decisions in order, one sentence each.
    pub steps: Vec<String>,
    /// Why the call would be rejected, if it would.
    pub rejection: Option<Cause>,
    /// The record that would be proposed, or `None` if the call would be rejected statelessly.
    pub record: Option<CallRecord>,
    /// The targets in the order in which they would be tried, each with the headers of its INVITE.
    pub targets: Vec<(Target, Vec<String>)>,
    /// The limits that would apply. The engine does not know them and leaves this for its caller to
    /// fill.
    pub limits: Vec<String>,
}

impl TestedCall {
    /// A URI suffix that stands for the local address at which the call arrives.
    pub const HERE: &str = "@here.invalid";

    /// Routes the call as if it had arrived on `flow` and been authenticated. This consumes the
    /// engine, so create one for the purpose.
    #[must_use]
    pub fn explain(
        &self,
        mut engine: CallEngine,
        now: Millis,
        flow: Flow,
        view: &TrunksView,
    ) -> RouteExplanation {
        engine.steps = Steps::recording();
        engine.selector.set_view(Arc::new(view.clone()));
        engine.env.options.pop = self.pop.clone().unwrap_or(engine.env.options.pop);
        let mut found = RouteExplanation {
            version: engine.env.routing.version(),
            ..RouteExplanation::default()
        };
        let at = self.at.map_or(now, |at| engine.env.utc_offset.to_cluster(at));
        match self.route(&mut engine, at, flow) {
            Ok(record) if record.targets.is_empty() && record.program.is_none() => {
                found.rejection = Some(rejection_of(&record).0);
                found.record = Some(record);
            }
            Ok(record) => {
                let headers = (0..).map(|attempt| headers(&record, attempt).unwrap_or_default());
                found.targets = record.targets.iter().cloned().zip(headers).collect();
                if let Some(longest) = record
                    .terms()
                    .map_or(engine.env.options.max_call_duration, |terms| terms.max_duration)
                {
                    engine.steps.record(|| format!("maximum duration {} s", longest.as_secs()));
                }
                found.record = Some(record);
            }
            Err(cause) => found.rejection = Some(cause),
        }
        RouteExplanation { steps: engine.steps.into_sentences(), ..found }
    }

    /// Rejects a call for which no user of `tenant` could authenticate. If its From is foreign, returns
    /// the user who claims to forward it.
    fn authenticate(
        &self,
        router: &Router<'_>,
        tenant: &Name,
        invite: &Message,
    ) -> Result<Option<Aor>, Cause> {
        if !router.registrar.directory.has_tenant(tenant) {
            return Err(forbidden(EndReason::Suspended, format!("tenant {tenant} does not exist")));
        }
        let from = invite.from().uri;
        if self.is_past_caller || !router.is_foreign_number(tenant, from) {
            return Ok(None);
        }
        let text = format!("{} is not a number of tenant {tenant}", Routing::number(from));
        let user = router.forwarding_user(tenant, invite);
        user.map(Some).ok_or_else(|| forbidden(EndReason::OtherUser, text))
    }

    /// Returns the record that would be proposed for a call, or the cause of its stateless rejection.
    fn route(&self, engine: &mut CallEngine, now: Millis, flow: Flow) -> Result<CallRecord, Cause> {
        let [from, to] =
            [&self.from, &self.to].map(|uri| uri.replace(Self::HERE, &format!("@{}", flow.local)));
        let request = synthetic_invite(flow, &from, &to, &self.headers, None)?;
        let trunk = self.trunk.clone().unwrap_or_else(|| USERS.into());
        let tenant = engine.registrar.tenant_of(&self.from).unwrap_or_else(|| self.tenant.clone());
        let mut router = engine.router();
        let user = match self.trunk {
            Some(_) => None,
            None => self.authenticate(&router, &tenant, &request.message)?,
        };
        let current = router.caller_now(&trunk, &tenant);
        if let Some(Caller { tenant, .. }) = &current {
            let source = self
                .trunk
                .as_ref()
                .map_or("a user".to_owned(), |trunk| format!("trunk \"{trunk}\""));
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
        let request = match self.is_past_callee {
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
