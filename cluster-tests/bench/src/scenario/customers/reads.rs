//! Times every list of the API and every page of the console. Both are discovered, so a new one is
//! measured too.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_api::{Operation, encoded};
use holdline_cluster_tests::cluster::Admin;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::platform::{REQUEST_TIMEOUT, timed};
use super::population::{Customer, PROFILE};
use crate::report::Sample;
use crate::scenario::Recorder;
use crate::stats::ms;

/// How often each list and page is read. The slowest time counts.
const READS: usize = 2;
/// The console opens at most 20 pages per second, and that wait is not what is measured.
const PAGE_PAUSE: Duration = Duration::from_millis(60);

/// Reads the lists, and returns the longest time in milliseconds. `last` is the customer that a
/// search finds last.
pub(super) async fn lists(
    admin: &Admin,
    last: Customer,
    recorder: &mut Recorder<'_>,
) -> Result<f64> {
    let declared = holdline_api::operations().filter(|operation| is_plain_list(operation));
    let mut paths: Vec<_> = declared.map(|operation| operation.endpoint.path.to_owned()).collect();
    ensure!(paths.iter().any(|path| path == "/v1/tenants"), "the lists were not found");
    let tenant = last.tenant();
    let address = last.pbx().ip().to_string();
    for search in
        [tenant.as_str(), address.as_str(), last.number(0).as_str(), "nothing-has-this-name"]
    {
        paths.push(format!("/v1/tenants?search={}", encoded(search)));
    }
    for list in ["trunks", "numbers", "users", "registrations", "cdrs", "alerts"] {
        paths.push(format!("/v1/{list}?tenant={tenant}"));
    }
    paths.extend([
        format!("/v1/tenants?profile={PROFILE}&limit=1000"),
        "/v1/tenants?stored_in=document".to_owned(),
        format!("/v1/tenants/{tenant}"),
        format!("/v1/trunks?search={address}"),
        "/v1/trunks?role=carrier".to_owned(),
        format!("/v1/numbers?target=trunk:{}", last.trunk()),
    ]);
    // Commands such as `limit list` and `status` read these.
    let others = ["/v1/limits", "/v1/fraud", "/v1/config", "/v1/cluster/health", "/metrics"];
    paths.extend(others.map(str::to_owned));
    let mut slowest = 0.0_f64;
    for path in paths {
        let read = async || timed(admin.request("GET", &path)).await;
        slowest = slowest.max(measure("list", &path, read, recorder).await);
    }
    Ok(slowest)
}

/// Returns whether an operation lists something without any parameter.
fn is_plain_list(operation: &Operation) -> bool {
    operation.endpoint.method == "GET"
        && operation.summary().starts_with("List")
        && operation.segments().next().is_none()
        && operation.query_parameters().iter().all(|parameter| !parameter.is_required)
}

/// Opens the pages in the navigation bar, a customer's page and searches. Returns the longest time in
/// milliseconds.
pub(super) async fn pages(
    admin: &Admin,
    last: Customer,
    recorder: &mut Recorder<'_>,
) -> Result<f64> {
    let home = first_frame(admin, "home").await?;
    let links = home["nav"].as_str().unwrap_or_default().split("href=\"#/").skip(1);
    let links = links.filter_map(|link| Some(link.split_once('"')?.0.replace("&amp;", "&")));
    let mut pages: Vec<_> = links.map(|page| (page, String::new())).collect();
    ensure!(!pages.is_empty(), "the navigation bar has no links: {home}");
    let tenant = last.tenant();
    // These pages must show the customer, or they might be fast because they have failed.
    pages.extend([
        (format!("tenants/show?name={tenant}"), last.trunk()),
        (format!("tenants?search={}", last.pbx().ip()), tenant.clone()),
        (format!("tenants?search={}", encoded(&last.number(0))), tenant.clone()),
        (format!("calls?tenant={tenant}"), String::new()),
    ]);
    let mut slowest = 0.0_f64;
    for (page, expected) in pages {
        let read = async || {
            sleep(PAGE_PAUSE).await;
            let start = Instant::now();
            let frame = first_frame(admin, &page).await?;
            let is_shown = frame["main"].as_str().is_some_and(|main| main.contains(&expected));
            ensure!(is_shown, "the page is incomplete: {frame}");
            anyhow::Ok(start.elapsed())
        };
        slowest = slowest.max(measure("page", &page, read, recorder).await);
    }
    Ok(slowest)
}

/// Records the longest of several reads, and returns it in milliseconds. A failure is recorded as an
/// error.
async fn measure(
    kind: &str,
    path: &str,
    read: impl AsyncFn() -> Result<Duration>,
    recorder: &mut Recorder<'_>,
) -> f64 {
    let mut longest = Duration::ZERO;
    for _ in 0..READS {
        let Some(time) = recorder.ok(read().await.with_context(|| format!("{kind} {path}"))) else {
            return ms(longest);
        };
        longest = longest.max(time);
    }
    let mut sample = Sample::default();
    sample.add("slowest", "ms", ms(longest));
    recorder.record(&json!({ kind: path }), &sample);
    ms(longest)
}

/// Opens the stream of a page as the console's script does, and returns the data of its first event.
async fn first_frame(admin: &Admin, page: &str) -> Result<Value> {
    let host = admin.url().trim_start_matches("http://");
    let token = admin.token().context("the cluster has no token")?;
    let request = format!(
        "GET /console/live/{page} HTTP/1.1\r\nHost: {host}\r\nOrigin: http://{host}\r\n\
         Authorization: Bearer {token}\r\n\r\n"
    );
    let read = async {
        let mut stream = TcpStream::connect(host).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut lines = BufReader::new(stream).lines();
        let status = lines.next_line().await?.unwrap_or_default();
        ensure!(status.contains(" 200 "), "the response is {status:?}");
        loop {
            let line = lines.next_line().await?.context("the stream ended without a page")?;
            if let Some(data) = line.strip_prefix("data:") {
                return anyhow::Ok(serde_json::from_str::<Value>(data)?);
            }
        }
    };
    timeout(REQUEST_TIMEOUT, read).await.context("the page did not arrive")?
}
