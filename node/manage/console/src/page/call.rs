//! The page of one call: its state or verdict, its owners and its ladder diagram.

use axum::body::{Body, Bytes};
use axum::extract::Path;
use holdline_api as api;
use holdline_api::enums::RelocationState;
use holdline_api::{
    CallDetailView, CallStatusName, CdrRating, CdrView, CdrsQuery, Cell, Money, Name, Price,
    Problem, number_of,
};
use maud::{Html, html};

use super::{calls, ladder, recordings};
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::text::{dash, duration, encoded, quoted};
use crate::widget::{card, end_tone, failure, notice, render, timestamp};

pub(super) async fn page(user: &ConsoleUser, id: &str) -> Html {
    let (call, trace) = tokio::join!(user.read(api::show_call(id)), user.read(api::show_trace(id)));
    let command = format!("call trace {}", quoted(id));
    // A transferred or forwarded call has one CDR for each party that pays.
    let cdrs = match &call {
        Ok(detail) if detail.end.is_some() => {
            let query = CdrsQuery { call_id: Some(id.to_owned()), ..CdrsQuery::default() };
            user.part(api::list_cdrs(&query)).await
        }
        _ => None,
    };
    let recordings = match &call {
        Ok(detail) => recordings::cards(user, detail.call.id).await,
        Err(_) => html! {},
    };
    // A rejected call has only a trace, and a call outlasts its trace.
    let traced = trace.as_ref().ok().and_then(|trace| trace.verdict.as_ref());
    let verdict = traced.or_else(|| Some(&call.as_ref().ok()?.end.as_ref()?.verdict));
    html! {
        div.heading {
            @match (&call, &trace) {
                (Ok(CallDetailView { call, .. }), _) => {
                    h2 { (number_of(&call.from)) " → " (number_of(&call.to)) }
                    (calls::phase(call.state_or_held()))
                    @if call.ended_at.is_none() { (ConsoleAction::HangUp(call.id.to_string()).button(user)) }
                    @if call.status == CallStatusName::InProgress {
                        @let action = if call.held { ConsoleAction::ResumeCall } else { ConsoleAction::Hold };
                        (action(call.id.to_string()).button(user))
                        (Form::Transfer.button(user, "Transfer", id))
                    }
                }
                (Err(_), Ok(trace)) => { h2 { (trace.call.from) " → " (trace.call.to) } }
                (Err(problem), Err(_)) => { (failure(problem)) }
            }
            @if cdrs.is_some() { (Form::RouteTest.button(user, "Test its route", id)) }
            @if trace.is_ok() {
                button #pcap data-click="download" data-path={ "pcap/" (encoded(id)) } data-file={ (id) ".pcapng" }
                    title={ "holdline " (command) " --pcap call.pcapng" } { "Save as pcap" }
            }
        }
        @if let Some(verdict) = verdict {
            div #verdict { (notice(end_tone(verdict.blame, !verdict.failed), &verdict.text, "")) }
        }
        div #call .beside {
            (card("Ladder", &command, &render(&trace, ladder::diagram)))
            @if let Ok(call) = &call { div.stack {
                @if let Some(cdrs) = &cdrs { div #charges .stack { (render(cdrs, |page| html! { @for cdr in &page.items {
                    (card(&format!("Charges{}", cdr.kind_note()), "", &charges(cdr)))
                } })) } }
                (card("Call", &format!("call show {}", quoted(id)), &details(user, call)))
                (recordings)
            } }
        }
    }
}

pub(crate) async fn pcap(
    user: ConsoleUser,
    Path(id): Path<String>,
    body: Body,
) -> Result<Bytes, Problem> {
    let _turn = user.form(body).await?;
    user.client.send(api::download_trace(&id)).await
}

/// The price or the cost of a CDR, and the rate that it comes from.
struct Charge<'a> {
    label: &'static str,
    amount: Option<Money>,
    seconds: Option<u64>,
    deck: Option<&'a Name>,
    prefix: Option<&'a str>,
    rate: Option<Price>,
    connect_fee: Option<Price>,
    /// The minimum duration and the increment, in seconds.
    steps: Option<(u16, u16)>,
}

/// Renders the exact amounts of a CDR, and the rates that they come from.
fn charges(cdr: &CdrView) -> Html {
    let price = Charge {
        label: "Price",
        amount: cdr.price,
        seconds: cdr.billed_seconds,
        deck: cdr.sell_deck.as_ref(),
        prefix: cdr.sell_prefix.as_deref(),
        rate: cdr.sell_rate,
        connect_fee: cdr.sell_connect_fee,
        steps: cdr.sell_minimum_s.zip(cdr.sell_increment_s),
    };
    let cost = Charge {
        label: "Cost",
        amount: cdr.cost,
        seconds: cdr.cost_seconds,
        deck: cdr.cost_deck.as_ref(),
        prefix: cdr.cost_prefix.as_deref(),
        rate: cdr.cost_rate,
        connect_fee: cdr.cost_connect_fee,
        steps: cdr.cost_minimum_s.zip(cdr.cost_increment_s),
    };
    let exact = |amount: Money| Cell::Money(amount, cdr.currency).to_string();
    html! { dl.details {
        dt { "Billed to" } dd { (cdr.tenant) }
        dt { "Duration" } dd { (duration(cdr.duration_ms)) @if cdr.ack_missing { ", without an ACK" } }
        @if cdr.rating != CdrRating::Rated { dt { "Rating" } dd { (cdr.rating.as_str().replace('_', " ")) } }
        @for charge in [price, cost] { @if let Some(amount) = charge.amount {
            dt { (charge.label) }
            dd {
                b { (exact(amount)) }
                @if let (Some(deck), Some((first, next))) = (charge.deck, charge.steps) {
                    small { (dash(charge.seconds)) " s at " (dash(charge.rate)) " per minute (" (first) "/" (next) "), connect fee " (dash(charge.connect_fee)) }
                    small { "deck " (deck) ", prefix " (dash(charge.prefix)) }
                }
            }
        } }
        @if let (Some(price), Some(cost)) = (cdr.price, cdr.cost) {
            dt { "Margin" } dd { (exact(price - cost)) }
        }
    } }
}

fn details(user: &ConsoleUser, detail: &CallDetailView) -> Html {
    let call = &detail.call;
    let now = user.now();
    let [caller, callee] = detail.parties();
    html! { dl.details {
        dt { "Status" } dd #status { (call.summary()) }
        @if let Some(name) = &call.application { dt { "Application" } dd { (name) } }
        @if let Some(position) = &detail.script { dt { "Script" } dd { (position) } }
        @for (key, value) in &call.metadata { dt { "Metadata" } dd { code { (key) "=" (value) } } }
        dt { "Started" } dd { (timestamp(&call.started_at, now)) }
        @if let Some(at) = &call.answered_at { dt { "Answered" } dd { (timestamp(at, now)) } }
        @if let Some(end) = &detail.end {
            dt { "Ended" } dd { (timestamp(&end.at, now)) " by " (end.hangup_by) ": " (end.status) " " (end.cause) }
        }
        dt { "Owners" }
        dd #owners { @for (place, owner) in detail.owners.iter().enumerate() { div {
            "node " (owner.node)
            @if place > 0 { " since " (timestamp(&owner.since, now)) " (" (owner.reason.as_str().replace('_', " ")) ")" }
        } } }
        @if detail.relocation != RelocationState::None { dt { "Relocation" } dd #relocation { (detail.relocation) } }
        @if let Some(stir) = &detail.stir { dt { "STIR/SHAKEN" } dd #stir { (stir.summary()) } }
        dt { "Media" } dd #media { (detail.media) }
        @for stream in &detail.streams { dt { "Stream" } dd { (stream.summary()) } }
        dt { "Tenant" } dd { (call.tenant) }
        dt { "Trunks" } dd { (call.origin()) " → " (dash(call.trunk_out.as_ref())) }
        dt { "Route" } dd { (dash(detail.route.as_ref().filter(|route| !route.is_empty()))) }
        @if let Some(outcome) = &detail.last_transfer { dt { "Transfer" } dd { (outcome) } }
        @for (side, party, leg) in [("Caller", caller, &detail.caller), ("Callee", callee, &detail.callee)] {
            dt { (side) } dd { code { (dash(party)) } @if let Some(trunk) = &leg.trunk { " via " (trunk) } }
            dt { "Call-ID" } dd { code { (leg.call_id) } }
            @if let Some(media) = &leg.media { dt { "Audio" } dd { (media.summary()) } }
            @if let Some(local) = leg.local_summary() { dt { "Local address" } dd { code { (local) } } }
        }
    } }
}
