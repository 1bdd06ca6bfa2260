//! Live pages over server-sent events. A page is rendered periodically and sent when it has
//! changed.
//!
//! | Event | Meaning |
//! |---|---|
//! | `page` | a [`Frame`] as JSON |
//! | `same` | the page has not changed |
//! | `busy` | no stream is available: reconnect later with `Last-Event-ID` |
//! | `signed-out` | the token is no longer valid |

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts as _, Path, Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures::{StreamExt as _, stream};
use holdline_api::Problem;
use holdline_api::console::{Permit, Work};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;

use crate::client::ConsoleUser;
use crate::page::{Frame, PageQuery, PageRequest};
use crate::search::CallSearch;
use crate::state::WebConsole;

pub(crate) async fn stream(
    State(console): State<Arc<WebConsole>>,
    Path(path): Path<String>,
    Query(query): Query<PageQuery>,
    Query(search): Query<CallSearch>,
    Query(pairs): Query<Vec<(String, String)>>,
    mut parts: Parts,
) -> Result<impl IntoResponse, Problem> {
    let is_resumed = parts.headers.contains_key("last-event-id");
    let user = ConsoleUser::from_request_parts(&mut parts, &console).await?;
    let place = user.client.host.reserve_stream(&user.identity);
    let request = PageRequest { path, query, search, pairs };
    let page = LivePage { user, request, place, is_resumed, sent: None };
    let stop = console.stop.clone().cancelled_owned();
    let events = stream::unfold(Some(page), |page| async move {
        let mut page = page?;
        Some(match Box::pin(page.next()).await {
            Ok(event) => (event, Some(page)),
            Err(last) => (last, None),
        })
    });
    // The browser detects a hung node by missing heartbeats.
    let heartbeats = KeepAlive::new().interval(Duration::from_secs(1));
    Ok(Sse::new(events.take_until(stop).map(Ok::<_, !>)).keep_alive(heartbeats))
}

struct LivePage {
    user: ConsoleUser,
    request: PageRequest,
    place: Option<Permit>,
    /// Whether this is an automatic reconnect rather than a click.
    is_resumed: bool,
    /// The hash of the last frame.
    sent: Option<[u8; 32]>,
}

impl LivePage {
    /// Waits for the next event. `Err` carries the last event of the stream.
    async fn next(&mut self) -> Result<Event, Event> {
        let busy = || Event::default().event("busy").data("{}");
        let has_stream = self.place.is_some();
        let work = match self.sent {
            None => Work::FirstFrame { is_resumed: self.is_resumed, has_stream },
            Some(_) if has_stream => Work::Update,
            Some(_) => return Err(busy()),
        };
        if self.sent.is_some() {
            sleep(self.request.every()).await;
            self.user.client.identify().await.map_err(|problem| match problem {
                Problem { status, detail, .. } if status == StatusCode::UNAUTHORIZED.as_u16() => {
                    Event::default().event("signed-out").data(json!(detail).to_string())
                }
                Problem { .. } => busy(),
            })?;
        }
        let frame = json!(self.frame(work).await.ok_or_else(busy)?).to_string();
        let hash = Sha256::digest(&frame).into();
        Ok(match self.sent.replace(hash) == Some(hash) {
            true => Event::default().event("same").data("{}"),
            false => Event::default().event("page").data(frame),
        })
    }

    /// Renders the page in a separate task. A client that stops reading blocks its stream, and must
    /// not hold a turn while it does.
    async fn frame(&self, work: Work) -> Option<Frame> {
        let user = self.user.clone();
        let request = self.request.clone();
        let is_stale = !user.client.host.catch_up().await;
        let mut task = tokio::task::JoinSet::new();
        task.spawn(async move {
            let _turn = user.turn(work).await.ok()?;
            Some(request.frame(&user, is_stale).await)
        });
        task.join_next().await?.ok()?
    }
}
