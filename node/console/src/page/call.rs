//! One call: how it stands or why it failed, its owners, and its ladder.

use axum::body::{Body, Bytes};
use axum::extract::Path;
use axum::http::Method;
use holdline_admin::Problem;
use holdline_admin::view::{CallDetailView, TraceView, number_of};
use maud::{Markup, html};

use super::{calls, ladder};
use crate::action::ConsoleAction;
use crate::client::Visitor;
use crate::text::{dash, encoded, quoted};
use crate::widget::{Tone, card, failure, moment, notice, shown};

pub(super) async fn page(visitor: &Visitor, id: &str) -> Markup {
    let [call, trace] = ["calls", "traces"].map(|list| format!("/v1/{list}/{}", encoded(id)));
    let (call, trace) =
        tokio::join!(visitor.read::<CallDetailView>(&call), visitor.read::<TraceView>(&trace));
    let command = format!("call trace {}", quoted(id));
    html! {
        div.heading {
            @match (&call, &trace) {
                (Ok(CallDetailView { call, .. }), _) => {
                    h2 { (number_of(&call.from)) " → " (number_of(&call.to)) }
                    (calls::phase(call))
                    @if call.ended_at.is_none() { (ConsoleAction::HangUp(call.id.clone()).button(visitor)) }
                }
                (Err(_), Ok(trace)) => { h2 { (trace.call.from) " → " (trace.call.to) } }
                (Err(problem), Err(_)) => { (failure(problem)) }
            }
            @if trace.is_ok() {
                button #pcap data-click="download" data-path={ "pcap/" (encoded(id)) } data-file={ (id) ".pcapng" }
                    title={ "holdline " (command) " --pcap call.pcapng" } { "Save as pcap" }
            }
        }
        @if let Ok(TraceView { verdict: Some(verdict), .. }) = &trace {
            div #verdict { (notice(if verdict.failed { Tone::Bad } else { Tone::Good }, &verdict.text, "")) }
        }
        div #call .beside {
            (card("Ladder", &command, &shown(&trace, ladder::picture)))
            @if let Ok(call) = &call { (card("Call", &format!("call show {}", quoted(id)), &facts(visitor, call))) }
        }
    }
}

pub(crate) async fn pcap(
    visitor: Visitor,
    Path(id): Path<String>,
    body: Body,
) -> Result<Bytes, Problem> {
    let _turn = visitor.form(body).await?;
    let path = format!("/v1/traces/{}/pcap", encoded(&id));
    visitor.client.send(Method::GET, &path, String::new()).await
}

fn facts(visitor: &Visitor, detail: &CallDetailView) -> Markup {
    let (call, now) = (&detail.call, visitor.now());
    html! { dl.facts {
        dt { "Began" } dd { (moment(&call.started_at, now)) }
        @if let Some(at) = &call.answered_at { dt { "Answered" } dd { (moment(at, now)) } }
        @if let Some(end) = &detail.end {
            dt { "Ended" } dd { (moment(&end.at, now)) " by the " (end.hangup_by) ": " (end.status) " " (end.cause) }
        }
        dt { "Owners" }
        dd #owners { @for (place, owner) in detail.owners.iter().enumerate() { div {
            "node " (owner.node)
            @if place > 0 { " since " (moment(&owner.since, now)) " (" (owner.reason.replace('_', " ")) ")" }
        } } }
        dt { "Tenant" } dd { (call.tenant) }
        dt { "Trunks" } dd { (call.trunk_in) " → " (dash(call.trunk_out.as_ref())) }
        dt { "Route" } dd { (dash(detail.route.as_ref().filter(|it| !it.is_empty()))) }
        @for (side, uri, leg) in [("Caller", &call.from, &detail.caller), ("Callee", &call.to, &detail.callee)] {
            dt { (side) } dd { code { (uri) } }
            dt { "Call-ID" } dd { code { (leg.call_id) } }
        }
    } }
}
