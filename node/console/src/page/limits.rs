//! The limits page: who is currently limited, and the usage of classes, per-key limits and
//! concurrent call limits.

use holdline_api as api;
use holdline_api::{BanView, LimitsView};
use maud::{Markup, html};

use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::text::{dash, grouped};
use crate::widget::{Tone, badge, card, notice, render, table, timestamp};

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let (limits, bans, protection) = tokio::join!(
        user.read(api::get_limits()),
        user.read(api::list_bans()),
        user.read(api::show_protection()),
    );
    render(&limits, |limits| {
        html! {
            (render(&protection, |it| html! { @if it.overload.limited {
                (notice(Tone::Bad, &format!("node {} is overloaded and is rejecting some new calls", it.node), "holdline protection"))
            } }))
            (card("Currently limited", "limit list", &currently_limited(user, limits)))
            (card("Classes", "", &classes(user, limits)))
            div.columns {
                (card("Per-key limits", "", &buckets(limits)))
                (card("Concurrent call limits", "limit list", &concurrent(limits)))
            }
            (card("Bans", "ban list", &render(&bans, |it| banned(user, &it.items))))
        }
    })
}

fn currently_limited(user: &ConsoleUser, limits: &LimitsView) -> Markup {
    let is_empty = |tokens: &str| tokens.parse::<f64>().is_ok_and(|it| it < 1.0);
    table(
        "Key|State|Limit|",
        "None.",
        &html! {
            @for class in limits.classes.iter().filter(|it| is_empty(&it.tokens) && (it.borrows || !is_empty(&it.size))) { tr {
                th { "class " (class.name) }
                td { @if class.parent.is_some() { (badge(Tone::Warn, "borrowing")) } @else { (badge(Tone::Bad, "no tokens")) } }
                td { (class.assured) ", " (grouped(class.rejected)) " rejected so far" }
                td {}
            } }
            @for limit in &limits.per_key { @for bucket in limit.emptiest.iter().filter(|it| is_empty(&it.tokens)) { tr {
                th.number { (limit.by) " " (bucket.value) }
                td { (badge(Tone::Bad, "no tokens")) }
                td { (limit.name) ": " (limit.rate) }
                td.num { (ConsoleAction::Refill(limit.name.clone()).button(user)) }
            } } }
            @for limit in &limits.concurrent { @for full in limit.fullest.iter().filter(|it| it.calls >= limit.calls) { tr {
                th.number { (limit.by.as_deref().unwrap_or("all")) " " (full.value) }
                td { (badge(Tone::Bad, "full")) }
                td { (limit.name) ": " (limit.calls) " concurrent calls" }
                td {}
            } } }
        },
    )
}

fn classes(user: &ConsoleUser, limits: &LimitsView) -> Markup {
    let columns = "Class|Parent|>Assured|>Ceiling|Tokens|>Admitted|>Marked|>Rejected|";
    table(
        columns,
        NONE,
        &html! { @for class in &limits.classes { tr {
            th { (class.name) }
            td { (dash(class.parent.as_ref())) }
            td.num { (class.assured) }
            td.num { (dash(class.ceiling.as_ref())) }
            td { (gauge(&class.tokens, &class.size)) }
            @for count in [class.admitted, class.marked, class.rejected] { td.num { (grouped(count)) } }
            td.num { (ConsoleAction::Refill(class.name.clone()).button(user)) }
        } } },
    )
}

fn buckets(limits: &LimitsView) -> Markup {
    table(
        "Name|>Rate|Lowest bucket|Tokens",
        NONE,
        &html! { @for limit in &limits.per_key { tr {
            @let emptiest = limit.emptiest.first();
            th { (limit.name) }
            td.num { (limit.rate) }
            td.number { (dash(emptiest.map(|it| &it.value))) }
            td { (gauge(emptiest.map_or(&limit.size, |it| &it.tokens), &limit.size)) }
        } } },
    )
}

fn concurrent(limits: &LimitsView) -> Markup {
    table(
        "Name|Busiest|Calls",
        NONE,
        &html! { @for limit in &limits.concurrent { tr {
            @let fullest = limit.fullest.first();
            th { (limit.name) }
            td.number { (dash(fullest.map(|it| &it.value))) }
            td { (gauge(&fullest.map_or(0, |it| it.calls).to_string(), &limit.calls.to_string())) }
        } } },
    )
}

fn banned(user: &ConsoleUser, bans: &[BanView]) -> Markup {
    html! {
        (table("Source|Reason|Scope|Until|", "No active bans.", &html! { @for ban in bans.iter().take(BANS) {
            tr id={ "ban-" (ban.cidr) } {
                th { (ban.cidr) }
                td { (ban.reason) }
                td { (ban.scope) }
                td { (timestamp(&ban.until, user.now())) }
                td.num { (ConsoleAction::LiftBan(ban.cidr.clone()).button(user)) }
            }
        } }))
        @if bans.len() > BANS { p.more.muted { "And " (bans.len() - BANS) " more." } }
    }
}

fn gauge(value: &str, of: &str) -> Markup {
    let whole = value.split('.').next().unwrap_or(value);
    html! { progress value=(value) max=(of) aria-hidden="true" {} " " (whole) span.muted { " of " (of) } }
}

const NONE: &str = "None configured.";
const BANS: usize = 100;
