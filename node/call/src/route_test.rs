//! Route tests: a throwaway engine admits a synthetic INVITE and explains its decisions. Its
//! outputs are never executed.
//!
//! The test runs the same code as a real call, so the two cannot diverge.

use std::sync::Arc;

use holdline_model::{CallRecord, Cause, Epoch, Flow, Millis, Name, SlotId, Target};
use holdline_routing::{Steps, TrunksView};
use holdline_sip::message::{Builder, HeaderName, Message, Method};

use crate::await_apply::IdentifiedCall;
use crate::call::ReceivedRequest;
use crate::out_of_dialog::Caller;
use crate::transfer::NamedDialogs;
use crate::{CallEngine, Event, Output, RejectReason, USERS, messages, terms};

/// The hypothetical call of a route test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TestedCall {
    /// The caller's URI.
    pub from: String,
    /// The Request-URI.
    pub to: String,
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

impl CallEngine {
    /// Routes `call` as if it had arrived on `flow` and been authenticated. This consumes the
    /// engine, so create one for the purpose.
    #[must_use]
    pub fn test_route(
        mut self,
        now: Millis,
        flow: Flow,
        view: &TrunksView,
        call: &TestedCall,
    ) -> RouteExplanation {
        let mut found =
            RouteExplanation { version: self.env.routing.version(), ..RouteExplanation::default() };
        let Some(message) = call.invite(flow) else {
            found.rejection =
                Some(Cause { status: 400, text: "the INVITE cannot be parsed".into() });
            return found;
        };
        self.steps = Steps::recording();
        self.selector.set_view(Arc::new(view.clone()));
        self.env.options.pop = call.pop.clone().unwrap_or(self.env.options.pop);
        let trunk = call.trunk.clone().unwrap_or_else(|| USERS.into());
        let tenant = self.registrar.tenant_of(&call.from).unwrap_or_else(|| call.tenant.clone());
        if let Some(Caller { tenant, .. }) = self.caller_now(&trunk, &tenant) {
            let source = if trunk.as_str() == USERS {
                "a user".to_owned()
            } else {
                format!("trunk \"{trunk}\"")
            };
            self.steps.record(|| {
                format!("call from {source}, tenant {tenant}, at PoP {}", self.env.options.pop)
            });
        }
        let (slot, request, caller) =
            (SlotId(0), ReceivedRequest { flow, message }, Caller { tenant, trunk });
        self.slots.insert(slot, Epoch(1));
        let named = NamedDialogs::default();
        self.route_call(
            call.at.map_or(now, |at| self.env.utc_offset.to_cluster(at)),
            IdentifiedCall { request, slot, caller, named },
            true,
        );
        found.record = self
            .calls
            .of_slot(slot)
            .into_iter()
            .find_map(|id| Some(self.calls.get(id)?.record().clone()));
        match &found.record {
            Some(record) if record.targets.is_empty() => {
                found.rejection = Some(terms::rejection(record).0)
            }
            Some(record) => {
                found.targets = record
                    .targets
                    .iter()
                    .cloned()
                    .zip((0..).map(|attempt| headers(record, attempt).unwrap_or_default()))
                    .collect();
                if let Some(longest) =
                    record.terms().map_or(self.env.options.max_call_duration, |it| it.max_duration)
                {
                    self.steps.record(|| format!("maximum duration {} s", longest.as_secs()));
                }
            }
            None => found.rejection = Some(self.rejection_in_outputs()),
        }
        RouteExplanation { steps: self.steps.into_sentences(), ..found }
    }

    /// Extracts the cause of a stateless rejection from the outputs.
    fn rejection_in_outputs(&mut self) -> Cause {
        let mut cause = Cause { status: 500, text: "the replicated state cannot be read".into() };
        while let Some(output) = self.poll() {
            if let Output::Event(Event::RequestRejected { reason, .. }) = output {
                let words = REASONS.iter().find(|(known, _)| *known == reason);
                cause.text = words.map_or(reason.as_str(), |(_, words)| words).into();
            } else if let Output::Send { bytes, .. } = output {
                cause.status = Message::parse(bytes).ok().and_then(|it| it.status()).unwrap_or(500);
            }
        }
        cause
    }
}

impl TestedCall {
    /// A URI suffix that stands for the local address at which the call arrives.
    pub const HERE: &str = "@here.invalid";

    fn invite(&self, flow: Flow) -> Option<Message> {
        let [from, to] =
            [&self.from, &self.to].map(|uri| uri.replace(Self::HERE, &format!("@{}", flow.local)));
        let builder = Builder::request(&Method::Invite, &to)
            .header(HeaderName::Via, format!("SIP/2.0/UDP {};branch=z9hG4bKtest", flow.peer))
            .header(HeaderName::From, format!("<{from}>;tag=test"))
            .header(HeaderName::To, format!("<{to}>"))
            .header(HeaderName::CallId, "route-test")
            .header(HeaderName::CSeq, "1 INVITE")
            .header(HeaderName::Contact, format!("<sip:{}>", flow.peer));
        let builder =
            self.headers.iter().fold(builder, |all, (name, value)| all.header_named(name, value));
        Message::parse(builder.finish()).ok()
    }
}

/// Returns the headers of the INVITE to a target, omitting values that differ for every call.
fn headers(record: &CallRecord, attempt: u16) -> Option<Vec<String>> {
    use HeaderName as H;
    let received = Message::parse(record.invite.clone()).ok()?;
    let ours = Message::parse(messages::invite(record, &received, attempt)?).ok()?;
    let tag = format!(";tag={}", record.identifiers().callee_tag());
    let fields = ours
        .headers()
        .filter(|it| !matches!(it.name, H::Via | H::CallId | H::CSeq | H::ContentLength));
    Some(
        fields
            .map(|it| {
                format!("{}: {}", it.raw_name, String::from_utf8_lossy(it.value).replace(&tag, ""))
            })
            .collect(),
    )
}

const REASONS: [(RejectReason, &str); 6] = [
    (RejectReason::UnknownSource, "the inbound trunk is not configured"),
    (
        RejectReason::Transit,
        "the destination belongs to another tenant that is not listed in `transit`",
    ),
    (RejectReason::NotSecure, "a sips: URI requires TLS, but no destination uses TLS"),
    (RejectReason::TrunksDown, "all trunks of the route are down, disabled or unusable"),
    (RejectReason::UnknownUser, "the user does not exist"),
    (RejectReason::Absent, "the user is not registered"),
];
