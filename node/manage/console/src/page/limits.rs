//! The limits page: who is currently limited, and the usage of classes, per-key limits and
//! concurrent call limits.

use holdline_api as api;
use holdline_api::{Cell, Grid, LimitDimension, LimitsView, Name, View};
use maud::{Html, ToHtml, html};

use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::list::List;
use crate::text::grouped;
use crate::widget::{Tone, card, notice, render};

const NONE: &str = "None configured.";

/// A class or a key that has reached its limit.
#[derive(View)]
struct Limited<'a> {
    #[view(column = "Key")]
    key: String,
    /// The customer whose calls are affected, if it is only one.
    #[view(column = "Tenant")]
    tenant: Option<String>,
    #[view(column = "State")]
    state: Cell,
    #[view(column = "Limit")]
    limit: String,
    /// The per-key limit whose buckets an operator may refill.
    refill: Option<&'a Name>,
}

pub(super) async fn page(user: &ConsoleUser) -> Html {
    let (limits, protection) =
        tokio::join!(user.read(api::get_limits()), user.read(api::show_protection()),);
    render(&limits, |limits| {
        html! {
            (render(&protection, |protection| html! { @if protection.overload.limited {
                (notice(Tone::Bad, &format!("node {} is overloaded and is rejecting some new calls", protection.node), "holdline protection"))
            } }))
            div #limited { (card("Currently limited", "limit list", &currently_limited(user, limits))) }
            (card("Classes", "", &classes(user, limits)))
            div.columns {
                (card("Per-key limits", "", &buckets(user, limits)))
                (card("Concurrent call limits", "limit list", &concurrent(user, limits)))
            }
        }
    })
}

fn currently_limited(user: &ConsoleUser, limits: &LimitsView) -> Html {
    let is_empty = |tokens: &str| tokens.parse::<f64>().is_ok_and(|tokens| tokens < 1.0);
    let bad = |word: &str| Cell::State(Tone::Bad, word.to_owned());
    let mut rows = Vec::new();
    for class in &limits.classes {
        if is_empty(&class.tokens) && (class.borrows || !is_empty(&class.size)) {
            let rule = limits.config.class.iter().find(|rule| rule.name == class.name);
            rows.push(Limited {
                key: format!("class {}", class.name),
                tenant: rule.and_then(|rule| only(&rule.matches.tenant)),
                state: match class.parent {
                    Some(_) => Cell::State(Tone::Warn, "borrowing".to_owned()),
                    None => bad("no tokens"),
                },
                limit: format!("{}, {} rejected so far", class.assured, grouped(class.rejected)),
                refill: None,
            });
        }
    }
    for limit in &limits.per_key {
        let rule = limits.config.per_key.iter().find(|rule| rule.name == limit.name);
        let empty = limit.emptiest.iter().filter(|bucket| is_empty(&bucket.tokens));
        rows.extend(empty.map(|bucket| Limited {
            key: format!("{} {}", limit.by, bucket.value),
            tenant: match limit.by {
                LimitDimension::Tenant => Some(bucket.value.clone()),
                _ => rule.and_then(|rule| only(&rule.matches.tenant)),
            },
            state: bad("no tokens"),
            limit: format!("{}: {}", limit.name, limit.rate),
            refill: Some(&limit.name),
        }));
    }
    for limit in &limits.concurrent {
        let rule = limits.config.concurrent.iter().find(|rule| rule.name == limit.name);
        let full = limit.fullest.iter().filter(|count| count.calls >= limit.calls);
        rows.extend(full.map(|count| Limited {
            key: limit.subject(count),
            tenant: match limit.by {
                Some(LimitDimension::Tenant) => Some(count.value.clone()),
                _ => rule.and_then(|rule| only(&rule.matches.tenant)),
            },
            state: bad("full"),
            limit: format!(
                "{}: {}",
                limit.name,
                holdline_api::counted(limit.calls, "concurrent call")
            ),
            refill: None,
        }));
    }
    rows.extend(limits.full.iter().map(|full| Limited {
        key: format!("{} {}", full.kind, full.name),
        tenant: full.tenant.as_ref().map(Name::to_string),
        state: bad("full"),
        limit: format!("{} channels", full.channels),
        refill: None,
    }));
    List::new(&rows, user.now())
        .actions(|row| html! { @if let Some(name) = row.refill { (refill(user, name)) } })
        .render_or("None.")
}

fn classes(user: &ConsoleUser, limits: &LimitsView) -> Html {
    List::new(&limits.classes, user.now())
        .cell("Tokens", |class, level| gauge(&class.tokens, &class.size, level))
        .actions(|class| refill(user, &class.name))
        .render_or(NONE)
}

fn buckets(user: &ConsoleUser, limits: &LimitsView) -> Html {
    let grid =
        Grid::wide(&limits.per_key).only(&["Per-key limit", "Rate", "Busiest key", "Tokens"]);
    List::with_columns(&limits.per_key, grid, user.now())
        .cell("Tokens", |limit, level| gauge(limit.fewest_tokens(), &limit.size, level))
        .render_or(NONE)
}

fn concurrent(user: &ConsoleUser, limits: &LimitsView) -> Html {
    let columns = ["Concurrent limit", "Applies to", "Busiest key", "Active", "Max calls"];
    List::with_columns(&limits.concurrent, Grid::new(&limits.concurrent).only(&columns), user.now())
        .cell("Active", |limit, calls| gauge(limit.most_calls(), limit.calls, calls))
        .render_or(NONE)
}

/// Returns the tenant that a limit is restricted to, if it is only one.
fn only(tenants: &[Name]) -> Option<String> {
    if let [tenant] = tenants { Some(tenant.to_string()) } else { None }
}

fn refill(user: &ConsoleUser, limit: &Name) -> Html {
    ConsoleAction::Refill(limit.to_string()).button(user)
}

fn gauge(value: impl ToHtml, max: impl ToHtml, label: &Html) -> Html {
    html! { progress value=(value) max=(max) aria-hidden="true" {} " " (label) }
}
