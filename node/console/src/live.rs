//! Server-sent events: a page, made again and again, and sent when it differs.
//!
//! | event | means |
//! |---|---|
//! | `page` | a [`Frame`] in JSON |
//! | `same` | it was made again, and nothing has changed |
//! | `busy` | there is no room for a stream: ask again later, with `Last-Event-ID` |
//! | `signed-out` | the token counts no more |

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts as _, Path, Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures::{StreamExt as _, stream};
use holdline_admin::Problem;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::time::{sleep, timeout};

use crate::WebConsole;
use crate::budget::{Lane, StreamPlace};
use crate::client::Visitor;
use crate::page::{Frame, PageQuery, PageRequest};

pub(crate) async fn stream(
    State(console): State<Arc<WebConsole>>,
    Path(path): Path<String>,
    Query(query): Query<PageQuery>,
    mut parts: Parts,
) -> Result<impl IntoResponse, Problem> {
    let (budget, is_resumed) = (&console.budget, parts.headers.contains_key("last-event-id"));
    // Load is shed before the token is looked up: connections that wait crowd out those of the command line.
    let queue = if is_resumed { &budget.polled } else { &budget.opened };
    let waiting =
        budget.share(format!("queue {}", queue.name), QUEUE).ok_or_else(|| queue.refuse())?;
    let visitor = Visitor::from_request_parts(&mut parts, &console).await?;
    let place = budget.stream(&visitor.identity);
    let waiting = match (&place, &visitor.identity.tenant) {
        (Some(_), _) => {
            visitor.client.connection.keep();
            None
        }
        (None, Some(_)) => Some(
            budget.share("queue tenant".into(), QUEUE).ok_or_else(|| budget.tenants.refuse())?,
        ),
        (None, None) => Some(waiting),
    };
    let request = PageRequest { path, query };
    let page = LivePage { visitor, request, place, _waiting: waiting, is_resumed, sent: None };
    let stop = console.options.stop.clone().cancelled_owned();
    let events = stream::unfold(Some(page), |page| async move {
        let mut page = page?;
        Some(match Box::pin(page.next()).await {
            Ok(event) => (event, Some(page)),
            Err(last) => (last, None),
        })
    });
    // By their absence a page notices a node that hangs.
    let heartbeats = KeepAlive::new().interval(Duration::from_secs(1));
    Ok(Sse::new(events.take_until(stop).map(Ok::<_, Infallible>)).keep_alive(heartbeats))
}

struct LivePage {
    visitor: Visitor,
    request: PageRequest,
    place: Option<StreamPlace>,
    _waiting: Option<Arc<()>>,
    /// Nobody has clicked: the script asks by itself.
    is_resumed: bool,
    /// The hash of the last frame.
    sent: Option<[u8; 32]>,
}

impl LivePage {
    /// `Err` is the last event.
    async fn next(&mut self) -> Result<Event, Event> {
        let budget = &self.visitor.client.console.budget;
        let busy = || Event::default().event("busy").data("{}");
        let lane = match (self.sent, &self.place) {
            (Some(_), None) => return Err(busy()),
            (None, _) if self.visitor.identity.tenant.is_some() => &budget.tenants,
            (None, _) if !self.is_resumed => &budget.opened,
            (None, None) => &budget.polled,
            (_, Some(_)) => &budget.live,
        };
        if self.sent.is_some() {
            sleep(self.request.every()).await;
            self.visitor.client.identify().await.map_err(|problem| match problem {
                Problem { status, detail, .. } if status == StatusCode::UNAUTHORIZED.as_u16() => {
                    Event::default().event("signed-out").data(json!(detail).to_string())
                }
                Problem { .. } => busy(),
            })?;
        }
        let frame = json!(self.frame(lane).await.ok_or_else(busy)?).to_string();
        let hash = Sha256::digest(&frame).into();
        Ok(match self.sent.replace(hash) == Some(hash) {
            true => Event::default().event("same").data("{}"),
            false => Event::default().event("page").data(frame),
        })
    }

    /// It is made in a task of its own: a client that does not read stops its stream, and must not hold a turn.
    async fn frame(&self, lane: &Lane) -> Option<Frame> {
        let (visitor, request, lane) = (self.visitor.clone(), self.request.clone(), lane.clone());
        let caught_up = timeout(CATCH_UP, visitor.client.console.options.cluster.linearize()).await;
        let is_stale = !matches!(caught_up, Ok(Ok(())));
        let waits = self.place.is_some();
        let mut task = tokio::task::JoinSet::new();
        task.spawn(async move {
            let _turn = if waits { lane.turn().await } else { lane.turn_soon().await.ok()? };
            holdline_metrics::console_renders_total(lane.name).increment(1);
            Some(request.frame(&visitor, is_stale).await)
        });
        task.join_next().await?.ok()?
    }
}

/// Requests without a stream that may wait for one lane.
const QUEUE: usize = 16;
const CATCH_UP: Duration = Duration::from_secs(1);
