use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use holdline_model::program::{Application, CallStatus, DialOutcome, Origin};
use holdline_model::{CallId, SlotId};

use super::endpoints::*;
use super::*;
use crate::active_config::CallApiOptions;

const HANGUP: &str = "<Response><Hangup/></Response>";

/// Responds to every request in the same way. Returns its URL and the requests that it receives.
fn server(status: u16, body: &'static str) -> (String, Receiver<String>) {
    server_with(status, String::new(), body)
}

/// Like [`server`], with header lines.
fn server_with(status: u16, headers: String, body: &'static str) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (received, requests) = sync_channel(16);
    let url = format!("http://{}/voice", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let mut request = String::new();
            while stream.read_line(&mut request).unwrap() > 2 {}
            let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
            let length = length.map_or(0, |length| length.parse().unwrap());
            stream.by_ref().take(length).read_to_string(&mut request).unwrap();
            _ = received.send(request);
            let head = format!("{headers}connection: close\r\ncontent-length: {}", body.len());
            write!(stream.get_mut(), "HTTP/1.1 {status} -\r\n{head}\r\n\r\n{body}").unwrap();
        }
    });
    (url, requests)
}

fn fetch(dialect: Dialect, url: &str, fallback: Option<&str>) -> Fetch {
    let endpoint = |url: &str| Endpoint { url: url.to_owned(), method: HttpMethod::Post };
    Fetch {
        call: CallId { slot: SlotId(1), nonce: 2 },
        number: 1,
        application: Application {
            name: Some("ivr".into()),
            endpoint: endpoint(url),
            fallback: fallback.map(endpoint),
            fallback_to: None,
            timeout: Duration::from_secs(15),
        },
        tenant: "acme".into(),
        origin: Origin::Inbound,
        dialect,
        from: "+1".to_owned(),
        to: "+2".to_owned(),
        caller: None,
        child: None,
        status: CallStatus::Ringing,
        metadata: std::collections::BTreeMap::new(),
        dialed: None,
        gathered: None,
        recorded: None,
        cookies: None,
    }
}

async fn run(fetcher: &Fetcher, fetch: &Fetch) -> Fetched {
    let allow_networks = vec!["127.0.0.1/32".parse().unwrap()];
    let options = CallApiOptions { allow_networks, ..CallApiOptions::default() };
    fetcher.fetch(options.client(fetch.application.timeout), fetch, "token", "").await
}

#[tokio::test]
async fn a_signed_request_returns_the_verbs() {
    let (url, requests) = server(200, HANGUP);
    let fetch = fetch(Dialect::Json, &format!("{url}?secret=1"), None);
    let Fetched { result, steps } = run(&Fetcher::new(Clock::start()), &fetch).await;
    assert_eq!(result, Ok(vec![Verb::Hangup].into()));
    assert!(steps[0].1.ends_with(&format!("{} returned Hangup", url_origin(&url))), "{steps:?}");
    let request = requests.recv().unwrap();
    assert!(request.contains(&format!("webhook-id: {}-1\r\n", fetch.call)), "{request}");
    assert!(request.contains("webhook-signature: v1,") && request.contains(r#""to":"+2""#));
}

#[tokio::test]
async fn the_fallback_learns_why_the_endpoint_has_failed() {
    let cases = [
        (200, "<Response><Enqueue/></Response>", "Enqueue is not supported", 12100),
        (200, r#"<Response><Gather input="speech"/></Response>"#, "speech-to-text", 12100),
        (302, "", "HTTP status 302", 11200),
        (500, HANGUP, "HTTP status 500", 11200),
    ];
    for (status, body, cause, code) in cases {
        let (url, _) = server(status, body);
        let (fallback, requests) = server(200, HANGUP);
        let fetch = fetch(Dialect::Twilio, &url, Some(&fallback));
        let Fetched { result, steps } = run(&Fetcher::new(Clock::start()), &fetch).await;
        assert_eq!(result, Ok(vec![Verb::Hangup].into()));
        assert!(steps.len() == 2 && steps[0].1.contains(cause), "{steps:?}");
        let request = requests.recv().unwrap();
        assert!(request.contains(&format!("ErrorCode={code}&ErrorUrl=http")), "{request}");
    }
}

#[tokio::test]
async fn an_action_may_return_nothing_and_that_of_an_ended_call_anything() {
    let status = CallStatus::Completed;
    for (body, call_status, is_ok) in
        [("", None, true), ("OK", None, false), ("OK", Some(status), true)]
    {
        let (url, requests) = server(200, body);
        let duration = Duration::from_millis(1_500);
        let outcome = DialOutcome {
            status,
            sip_status: 200,
            party: None,
            child: Some(1),
            duration,
            call_status,
            conference: None,
        };
        let fetch = Fetch { dialed: Some(outcome), ..fetch(Dialect::Twilio, &url, None) };
        let Fetched { result, .. } = run(&Fetcher::new(Clock::start()), &fetch).await;
        assert_eq!(result.ok(), is_ok.then(Document::default), "{body:?} {call_status:?}");
        let fields = format!("DialCallDuration=2&DialCallSid=CA{}000000000001&", fetch.call);
        assert!(requests.recv().unwrap().contains(&fields));
    }
}

#[tokio::test]
async fn a_redirect_is_signed_for_its_url_which_is_the_base_of_the_document() {
    for (status, method) in [(302, HttpMethod::Get), (307, HttpMethod::Post)] {
        let (moved, requests) = server(200, "<Response><Redirect/></Response>");
        let (url, _) = server_with(status, format!("location: {moved}\r\n"), "");
        let fetch = fetch(Dialect::Twilio, &url, None);
        let Fetched { result, steps } = run(&Fetcher::new(Clock::start()), &fetch).await;
        assert!(
            steps[0].1.contains(&format!("redirected to {},", url_origin(&moved))),
            "{steps:?}"
        );
        let again = Endpoint { url: moved.clone(), method: HttpMethod::Post };
        assert_eq!(result.unwrap().verbs, [Verb::Redirect(again)]);
        let fields = holdline_twiml::fetch_fields(&fetch, "");
        let expected = twilio::signed(&Endpoint { url: moved, method }, fields, "token", "");
        let (_, signature) = expected.headers.last().unwrap();
        assert!(requests.recv().unwrap().contains(signature), "{status}");
    }
}

#[tokio::test]
async fn fields_that_a_redirect_has_copied_are_not_added_again() {
    let (moved, requests) = server(200, HANGUP);
    let mut fetch = fetch(Dialect::Twilio, &moved, None);
    let endpoint = Endpoint { url: format!("{moved}?own=1"), method: HttpMethod::Get };
    let copied = twilio::signed(&endpoint, holdline_twiml::fetch_fields(&fetch, ""), "", "").url;
    let (url, _) = server_with(301, format!("location: {copied}\r\n"), "");
    fetch.application.endpoint = Endpoint { url, method: HttpMethod::Get };
    run(&Fetcher::new(Clock::start()), &fetch).await.result.unwrap();
    let request = requests.recv().unwrap();
    assert!(request.contains("?own=1&") && request.matches("&From=").count() == 1, "{request}");
}

#[tokio::test]
async fn cookies_travel_in_the_record_and_are_returned_only_when_they_change() {
    let (url, requests) = server_with(200, "set-cookie: session=7\r\n".to_owned(), HANGUP);
    let first = fetch(Dialect::Json, &url, None);
    let cookies = run(&Fetcher::new(Clock::start()), &first).await.result.unwrap().cookies;
    assert!(cookies.is_some() && !requests.recv().unwrap().contains("cookie"));
    let second = Fetch { cookies, ..first };
    assert_eq!(run(&Fetcher::new(Clock::start()), &second).await.result.unwrap().cookies, None);
    assert!(requests.recv().unwrap().contains("cookie: session=7\r\n"));
}

#[tokio::test]
async fn an_internal_address_is_not_requested() {
    let fetch = fetch(Dialect::Json, "https://127.0.0.2/", Some("https://169.254.169.254/"));
    let Fetched { result, .. } = run(&Fetcher::new(Clock::start()), &fetch).await;
    assert_eq!(result, Err(holdline_http::Error::NoAllowedAddress.to_string()));
}

#[tokio::test]
async fn an_open_breaker_goes_straight_to_the_fallback() {
    let (url, requests) = server(503, "");
    let (fallback, _) = server(200, HANGUP);
    let fetcher = Fetcher::new(Clock::start());
    let fetch = fetch(Dialect::Json, &url, Some(&fallback));
    for _ in 0..=MIN_FAILURES {
        assert_eq!(run(&fetcher, &fetch).await.result, Ok(vec![Verb::Hangup].into()));
    }
    assert_eq!(requests.try_iter().count(), MIN_FAILURES as usize);
    let failing = fetcher.endpoints.lock().failing(fetcher.clock.now());
    assert_eq!(failing.outcomes, [((fetch.tenant.clone(), "ivr".into()), "error_status")].into());
    assert_eq!(failing.active_tenants, 1);
}

fn endpoint<'a>(tenant: &'a Name, address: &'a str) -> EndpointUse<'a> {
    EndpointUse { tenant, address, application: Some(tenant), is_fallback: false }
}

fn fail(endpoints: &mut Endpoints, now: u64, to: &EndpointUse<'_>, status: u16) {
    for _ in 0..MIN_FAILURES {
        endpoints.begin(Millis(now), to).unwrap();
        endpoints.end(Millis(now), to, Some(&Failure::Status(status)));
    }
}

#[test]
fn an_open_breaker_allows_one_trial_at_a_time_and_affects_no_other_tenant() {
    let endpoints = &mut Endpoints::default();
    let acme = "acme".into();
    let other = "other".into();
    let to = endpoint(&acme, "a");
    let due = Millis(TRIAL_INTERVAL_MS);
    fail(endpoints, 0, &to, 500);
    assert_eq!(endpoints.begin(Millis(due.0 - 1), &to), Err(Failure::BreakerOpen));
    assert_eq!(endpoints.begin(Millis(0), &endpoint(&other, "a")), Ok(()));
    assert_eq!(endpoints.begin(due, &to), Ok(()));
    assert_eq!(endpoints.begin(due, &to), Err(Failure::BreakerOpen));
    assert!(endpoints.end(due, &to, None));
    assert_eq!(endpoints.begin(due, &to), Ok(()));
    assert!(endpoints.failing(due).outcomes.is_empty());
}

#[test]
fn client_errors_raise_the_alarm_for_a_while_but_open_no_breaker() {
    let endpoints = &mut Endpoints::default();
    let acme = "acme".into();
    fail(endpoints, 0, &endpoint(&acme, "a"), 404);
    assert_eq!(endpoints.begin(Millis(0), &endpoint(&acme, "a")), Ok(()));
    assert_eq!(
        [MEMORY_MS - 1, MEMORY_MS].map(|ms| endpoints.failing(Millis(ms)).outcomes.len()),
        [1, 0]
    );
}

#[test]
fn a_tenant_has_a_bounded_number_of_breakers_and_requests() {
    let endpoints = &mut Endpoints::default();
    let acme = "acme".into();
    let other = "other".into();
    for index in 0..=MAX_FAILING as u64 {
        fail(endpoints, index, &endpoint(&acme, &index.to_string()), 500);
    }
    let mut begin = |to: &EndpointUse<'_>| endpoints.begin(Millis(1_000), to);
    assert_eq!(begin(&endpoint(&acme, "1")), Err(Failure::BreakerOpen));
    let to = endpoint(&acme, "0");
    let fallback = EndpointUse { is_fallback: true, ..to };
    let started = [to, fallback].map(|to| (0..1_000).filter(|_| begin(&to).is_ok()).count());
    assert_eq!(started, [205, 137]);
    for greedy in (0..9).map(|index| Name::from(index.to_string().as_str())) {
        for is_fallback in [false, true] {
            while begin(&EndpointUse { is_fallback, ..endpoint(&greedy, "0") }).is_ok() {}
        }
    }
    assert_eq!(begin(&endpoint(&other, "0")), Ok(()));
}

#[test]
fn an_address_has_no_credentials_and_no_query() {
    assert_eq!(address_of("https://u:p@a.example:8/b@c?d=/e"), "https://a.example:8/b@c");
    assert_eq!(address_of("http://a.example?x=@"), "http://a.example/");
    assert_eq!(address_of("http://a.example/s3cret/a.wav"), "http://a.example/.../a.wav");
}
