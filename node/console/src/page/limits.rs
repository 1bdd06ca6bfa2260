//! Limits: who is held back now, and how classes, buckets and caps stand.

use holdline_admin::view::{BanView, LimitsView, PageView, ProtectionView};
use maud::{Markup, html};

use crate::action::ConsoleAction;
use crate::client::Visitor;
use crate::text::{dash, grouped};
use crate::widget::{Tone, badge, card, moment, notice, shown, table};

pub(super) async fn page(visitor: &Visitor) -> Markup {
    let (limits, bans, protection) = tokio::join!(
        visitor.read::<LimitsView>("/v1/limits"),
        visitor.read::<PageView<BanView>>("/v1/bans"),
        visitor.read::<ProtectionView>("/v1/protection"),
    );
    shown(&limits, |limits| {
        html! {
            (shown(&protection, |it| html! { @if it.overload.limited {
                (notice(Tone::Bad, &format!("node {} is overloaded, and refuses some new calls", it.node), "holdline protection"))
            } }))
            (card("At their limit now", "limit list", &held_back(visitor, limits)))
            (card("Classes", "", &classes(visitor, limits)))
            div.columns {
                (card("A bucket for each", "", &buckets(limits)))
                (card("Calls at once", "limit list", &caps(limits)))
            }
            (card("Bans", "ban list", &shown(&bans, |it| banned(visitor, &it.items))))
        }
    })
}

fn held_back(visitor: &Visitor, limits: &LimitsView) -> Markup {
    let is_empty = |tokens: &str| tokens.parse::<f64>().is_ok_and(|it| it < 1.0);
    table(
        "Who|State|Limit|",
        "Nobody.",
        &html! {
            @for class in limits.classes.iter().filter(|it| is_empty(&it.tokens) && (it.borrows || !is_empty(&it.size))) { tr {
                th { "class " (class.name) }
                td { @if class.parent.is_some() { (badge(Tone::Warn, "must borrow")) } @else { (badge(Tone::Bad, "no tokens")) } }
                td { (class.assured) ", " (grouped(class.rejected)) " refused so far" }
                td {}
            } }
            @for each in &limits.per_key { @for bucket in each.emptiest.iter().filter(|it| is_empty(&it.tokens)) { tr {
                th.number { (each.by) " " (bucket.value) }
                td { (badge(Tone::Bad, "no tokens")) }
                td { (each.name) ": " (each.rate) }
                td.num { (ConsoleAction::Refill(each.name.clone()).button(visitor)) }
            } } }
            @for cap in &limits.concurrent { @for full in cap.fullest.iter().filter(|it| it.calls >= cap.calls) { tr {
                th.number { (cap.by.as_deref().unwrap_or("all")) " " (full.value) }
                td { (badge(Tone::Bad, "full")) }
                td { (cap.name) ": " (cap.calls) " at once" }
                td {}
            } } }
        },
    )
}

fn classes(visitor: &Visitor, limits: &LimitsView) -> Markup {
    let columns = "Class|Within|>Assured|>Ceiling|Tokens|>Admitted|>Marked|>Refused|";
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
            td.num { (ConsoleAction::Refill(class.name.clone()).button(visitor)) }
        } } },
    )
}

fn buckets(limits: &LimitsView) -> Markup {
    table(
        "Name|>Rate|Emptiest|Tokens",
        NONE,
        &html! { @for each in &limits.per_key { tr {
            @let emptiest = each.emptiest.first();
            th { (each.name) }
            td.num { (each.rate) }
            td.number { (dash(emptiest.map(|it| &it.value))) }
            td { (gauge(emptiest.map_or(&each.size, |it| &it.tokens), &each.size)) }
        } } },
    )
}

fn caps(limits: &LimitsView) -> Markup {
    table(
        "Cap|Fullest|Calls",
        NONE,
        &html! { @for cap in &limits.concurrent { tr {
            @let fullest = cap.fullest.first();
            th { (cap.name) }
            td.number { (dash(fullest.map(|it| &it.value))) }
            td { (gauge(&fullest.map_or(0, |it| it.calls).to_string(), &cap.calls.to_string())) }
        } } },
    )
}

fn banned(visitor: &Visitor, bans: &[BanView]) -> Markup {
    html! {
        (table("Source|Why|Scope|Until|", "Nobody is banned.", &html! { @for ban in bans.iter().take(BANS) {
            tr id={ "ban-" (ban.cidr) } {
                th { (ban.cidr) }
                td { (ban.reason) }
                td { (ban.scope) }
                td { (moment(&ban.until, visitor.now())) }
                td.num { (ConsoleAction::LiftBan(ban.cidr.clone()).button(visitor)) }
            }
        } }))
        @if bans.len() > BANS { p.more.muted { "And " (bans.len() - BANS) " more." } }
    }
}

fn gauge(value: &str, of: &str) -> Markup {
    let whole = value.split('.').next().unwrap_or(value);
    html! { progress value=(value) max=(of) aria-hidden="true" {} " " (whole) span.muted { " of " (of) } }
}

const NONE: &str = "None is configured.";
const BANS: usize = 100;
