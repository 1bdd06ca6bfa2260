//! The route test, as a form that has a result in place of a plan.

use holdline_api as api;
use holdline_api::{Problem, RouteTestBody};
use maud::html;

use super::field::Field;
use super::{Draft, Layout, Outcome, Section};
use crate::client::ConsoleUser;
use crate::list::List;
use crate::text::{quoted, with_options};
use crate::widget::{Tone, notice};

/// `call` is the id of a past call to route again, if any.
pub(super) fn layout(call: &str) -> Layout {
    let mut to = Field::new("to", "Called number").placeholder("+4930123456");
    to.is_required = call.is_empty();
    let fields = vec![
        to,
        Field::new("from", "Calling number").placeholder("anonymous"),
        Field::new("trunk", "Inbound trunk").hint("Leave it empty for a call from a user."),
        Field::new("tenant", "Tenant")
            .hint("Only if neither the trunk nor the user determines it."),
        Field::new("cdr", "Past call")
            .value(call)
            .hint("The id of a call or CDR, which supplies the empty fields."),
    ];
    let more = vec![
        Field::new("at", "Time").placeholder("now").hint("Such as `2026-12-24T18:00:00Z`."),
        Field::new("pop", "PoP").hint("Where the call arrives."),
    ];
    let sections = vec![Section::collapsed("Time and place", more)];
    Layout { title: "Test a route".into(), fields, sections, ..Layout::default() }
}

pub(super) async fn submit(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let body = RouteTestBody {
        to: draft.optional("to"),
        from: draft.optional("from"),
        trunk: draft.optional("trunk"),
        tenant: draft.optional("tenant"),
        pop: draft.optional("pop"),
        at: draft.optional("at"),
        headers: Vec::new(),
        cdr: draft.optional("cdr"),
    };
    let head =
        body.to.as_ref().map_or("route test".into(), |to| format!("route test {}", quoted(to)));
    let test = user.client.fetch(api::test_route(&body)).await?;
    let details = html! {
        @if let Some(status) = test.status {
            (notice(Tone::Bad, &format!("the call would be rejected with {status}"), ""))
        } @else {
            (notice(Tone::Good, "the call would be routed", ""))
            // A call that is handed to an application has no targets.
            @if !test.targets.is_empty() { (List::new(&test.targets, user.now()).render_or("")) }
        }
        ol.changes {
            @for step in &test.steps { li { (step) } }
            @if !test.limits.is_empty() { li { "limits that apply: " (test.limits.join(", ")) } }
        }
    };
    let mut options = vec![("caller", draft.text("from"))];
    options.extend(["trunk", "tenant", "pop", "at", "cdr"].map(|name| (name, draft.text(name))));
    Ok(Outcome { details, command: with_options(&head, &options), ..Outcome::default() })
}
