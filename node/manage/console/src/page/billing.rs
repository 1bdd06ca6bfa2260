//! The month-end page: price, cost and margin by customer and by carrier, with their downloads.

use axum::body::Body;
use axum::extract::Query;
use axum::response::Response;
use holdline_api as api;
use holdline_api::{
    ExportFormat, ExportQuery, Grid, Problem, SummaryParams, SummaryRowView, SummaryView, time,
};
use maud::{Html, html};
use serde::Deserialize;

use super::PageQuery;
use crate::client::ConsoleUser;
use crate::list::List;
use crate::problem::malformed;
use crate::text::{given, grouped, with_options, with_query};
use crate::widget::{
    Tone, card, download, failure, filter_form, heading, money, notice, omitted, render,
    tenant_field, tile,
};

/// The download has all rows.
const MAX_ROWS: usize = 200;

const AMOUNTS: [&str; 7] =
    ["Answered", "Minutes", "Billed seconds", "Price", "Cost", "Margin", "Currency"];

/// The columns that a tenant may not see.
const COSTS: [&str; 2] = ["Cost", "Margin"];

/// Selects a download.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    month: String,
    tenant: String,
    /// `tenant` or `carrier`.
    by: String,
}

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let this_month = format!("{:.7}", time::format(user.now()));
    let month = given(query.month.trim()).unwrap_or(this_month);
    let tenant = query.tenant.trim();
    let report =
        |by: &str| Report { month: month.clone(), tenant: tenant.to_owned(), by: by.to_owned() };
    let filter = filter_form(
        "billing",
        &html! {
            label { "Month" input type="month" name="month" value=(month) placeholder="2026-12"; }
            (tenant_field(&user.identity, tenant))
        },
    );
    let customers = report("tenant").summary(user).await;
    let carriers = match user.identity.tenant {
        None => Some(report("carrier").summary(user).await),
        Some(_) => None,
    };
    html! {
        (heading("Billing", &html! {}))
        (filter)
        @match &customers {
            Err(problem) => (failure(problem)),
            Ok(summary) => {
                (totals(summary))
                div #by-customer { (report("tenant").card(user, "By customer", summary)) }
                @if let Some(carriers) = &carriers { div #by-carrier {
                    (render(carriers, |summary| report("carrier").card(user, "By carrier", summary)))
                } }
            }
        }
    }
}

fn totals(summary: &SummaryView) -> Html {
    html! {
        @if let Some(why) = &summary.incomplete { (notice(Tone::Warn, &format!("these totals are incomplete: {why}"), "")) }
        @for total in &summary.totals { dl.tiles {
            (tile("Answered calls", grouped(total.answered), format!("days are in {}", summary.time_zone)))
            (tile("Price", money(total.price, total.currency), html! { @if total.unpriced > 0 { (total.unpriced) " calls have none" } }))
            @if let Some((cost, margin)) = total.cost.zip(total.margin) {
                (tile("Cost", money(cost, total.currency), ""))
                (tile("Margin", money(margin, total.currency), ""))
            }
        } }
    }
}

impl Report {
    fn period(&self) -> Result<(Option<String>, Option<String>), Problem> {
        let (first, next) = time::month(&self.month)
            .ok_or_else(|| malformed("the month is not of the form 2026-12"))?;
        Ok((Some(first), Some(next)))
    }

    async fn summary(&self, user: &ConsoleUser) -> Result<SummaryView, Problem> {
        let (from, to) = self.period()?;
        let query = SummaryParams {
            by: given(&self.by),
            from,
            to,
            tenant: given(&self.tenant),
            ..SummaryParams::default()
        };
        user.read(api::summarize_cdrs(&query)).await
    }

    fn grid(&self, rows: &[SummaryRowView]) -> Grid {
        let name = if self.by == "carrier" { "Trunk" } else { "Tenant" };
        Grid::wide(rows).only(&[&[name][..], &AMOUNTS].concat())
    }

    fn card(&self, user: &ConsoleUser, title: &str, summary: &SummaryView) -> Html {
        let Self { month, tenant, by } = self;
        let mut rows = summary.rows.clone();
        rows.sort_by_key(|row| std::cmp::Reverse((row.price, row.cost)));
        let more = rows.drain(MAX_ROWS.min(rows.len())..).count();
        let mut list =
            List::with_columns(&rows, self.grid(&rows).without_empty(&COSTS), user.now());
        if by == "tenant" && user.identity.may(&api::export_cdrs::ENDPOINT) {
            list = list.actions(|row| {
                let name = row.tenant.as_deref().unwrap_or_default();
                let path = with_query("statement.csv", &[("month", month), ("tenant", name)]);
                download("Statement", &path, &format!("{name}-{month}.csv"))
            });
        }
        let options = [("by", by.as_str()), ("month", month), ("tenant", tenant)];
        card(
            title,
            &with_options("cdr summary", &options),
            &html! {
                (list.render_or("No calls ended in this month."))
                (omitted(more))
                div.more.actions { (download("Download CSV", &with_query("billing.csv", &options), &format!("{month}-by-{by}.csv"))) }
            },
        )
    }
}

pub(crate) async fn totals_csv(
    user: ConsoleUser,
    Query(report): Query<Report>,
    body: Body,
) -> Result<(axum::http::StatusCode, String), Problem> {
    let _turn = user.form(body).await?;
    let summary = report.summary(&user).await?;
    let status = if summary.incomplete.is_some() {
        axum::http::StatusCode::PARTIAL_CONTENT
    } else {
        axum::http::StatusCode::OK
    };
    // An operator's file has the same columns every month.
    let grid = report.grid(&summary.rows);
    let grid = if user.identity.tenant.is_some() { grid.without_empty(&COSTS) } else { grid };
    Ok((status, grid.csv()))
}

pub(crate) async fn statement_csv(
    user: ConsoleUser,
    Query(report): Query<Report>,
    body: Body,
) -> Result<Response, Problem> {
    drop(user.form(body).await?);
    let (from, to) = report.period()?;
    let query = ExportQuery {
        format: ExportFormat::Statement,
        from,
        to,
        tenant: given(&report.tenant),
        ..ExportQuery::default()
    };
    user.client.stream(api::export_cdrs(&query)).await
}
