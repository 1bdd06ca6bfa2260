//! Asks the admin API: the first node that answers, of a list.

use std::io::{self, BufRead as _, BufReader};
use std::thread;
use std::time::Duration;

use holdline_admin::Problem;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use ureq::Agent;
use ureq::http::request::Builder;
use ureq::http::{Method, Request, Response, StatusCode};
use ureq::{Body, BodyReader};

use super::args::ClusterTarget;
use super::contexts::ClusterContext;
use super::credentials::{AdminCredentials, CredentialsError};
use super::running::RunningNode;

/// The admin API's client.
#[derive(Clone, Debug)]
pub(super) struct AdminClient {
    agent: Agent,
    urls: Vec<String>,
    credentials: AdminCredentials,
    stale: bool,
    /// For a request from its first byte to the last of its answer.
    patience: Duration,
}

/// An answer: its status, and its body as it came.
#[derive(Debug)]
pub(super) struct HttpAnswer {
    pub(super) status: StatusCode,
    pub(super) body: String,
    url: String,
}

/// Why the cluster did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No node answered.
    #[error(
        "no node can be reached: {}; {}", .tried.join("; "), advice(.tried)
    )]
    Unreachable {
        /// Each URL, with what happened.
        tried: Vec<String>,
    },
    /// Nobody has said which cluster is meant.
    #[error("nodes of several clusters run on this host ({}): name one of them with --url", .nodes.join(", "))]
    SeveralClusters {
        /// Each node's URL, with its cluster.
        nodes: Vec<String>,
    },
    /// Nobody was asked.
    #[error("{0}")]
    Credentials(#[from] CredentialsError),
    /// A node answered with a problem.
    #[error("{}", in_words(.0))]
    Refused(Problem),
    /// An answer that is not this API's.
    #[error(
        "{url} does not answer as a holdline node does ({detail}); is it one, and of this version?"
    )]
    Foreign {
        /// Which.
        url: String,
        /// What is odd.
        detail: String,
    },
}

/// A list, of mistakes or of changes, has its lines to itself.
fn in_words(Problem { title, detail, next_step, .. }: &Problem) -> String {
    let next_step = next_step.replace("consistency=stale", "--stale");
    match detail.contains('\n') {
        true => format!("{title}:\n{detail}\n{next_step}"),
        false => format!("{title}: {detail}; {next_step}"),
    }
}

impl ClientError {
    pub(super) const fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.status == 404)
    }

    /// Whether call detail records that should follow are gone.
    pub(super) fn is_of_missed_records(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.is_of_missed_records())
    }
}

impl AdminClient {
    /// # Errors
    /// Nobody has said which cluster is meant, and there are several.
    pub(super) fn new(target: &ClusterTarget) -> Result<Self, ClientError> {
        Self::of(target, ClusterContext::of(target)?)
    }

    /// The same for a context that need not be kept yet.
    pub(super) fn of(target: &ClusterTarget, context: ClusterContext) -> Result<Self, ClientError> {
        let config = Agent::config_builder()
            .tls_config(context.tls()?)
            .http_status_as_error(false)
            // A node closes a connection whose request it has not read to the end, when the next may be on its way.
            .max_idle_connections(0)
            .timeout_connect(Some(CONNECT))
            .timeout_global(Some(WHOLE))
            .proxy(None);
        let running = RunningNode::all();
        let urls = if context.urls.is_empty() { found(&running)? } else { context.urls.clone() };
        Ok(Self {
            agent: config.build().into(),
            urls,
            credentials: AdminCredentials::of(context, running)?,
            stale: target.stale,
            patience: WHOLE,
        })
    }

    /// The same, giving up on a node after this time where a request has no body.
    pub(super) fn within(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    pub(super) fn get(
        &self,
        path: &str,
        query: &[(&str, Option<String>)],
    ) -> Result<HttpAnswer, ClientError> {
        self.request(&Method::GET, &format!("{path}{}", query_string(query)))
    }

    /// Each node's URL, with a client that asks no other.
    pub(super) fn each(&self) -> impl Iterator<Item = (String, Self)> {
        self.urls.iter().map(|url| (url.clone(), Self { urls: vec![url.clone()], ..self.clone() }))
    }

    /// What each node answers, in the order of the URLs, and why others do not.
    pub(super) fn ask_all(&self, path: &str) -> (Vec<HttpAnswer>, Vec<String>) {
        let ask = |url: &str| {
            let answer = self.ask(&Method::GET, url, path, None);
            let answer = answer.map_err(|error| error.to_string());
            answer.and_then(|answer| answer.checked().map_err(|it| it.refusal().to_string()))
        };
        let all = thread::scope(|scope| {
            let asked: Vec<_> = self.urls.iter().map(|url| scope.spawn(|| ask(url))).collect();
            let answers = asked.into_iter().map(|asked| asked.join());
            answers
                .map(|answer| answer.unwrap_or_else(|_| Err("it was not asked".to_owned())))
                .collect::<Vec<_>>()
        });
        let (mut answers, mut silent) = (Vec::new(), Vec::new());
        for (url, answer) in self.urls.iter().zip(all) {
            match answer {
                Ok(answer) => answers.push(answer),
                Err(error) => silent.push(format!("{url}: {error}")),
            }
        }
        (answers, silent)
    }

    /// Asks for a stream of lines; `skip` says with how many of the nodes to begin later.
    pub(super) fn stream(
        &self,
        path: &str,
        query: &[(&str, Option<String>)],
        skip: u32,
    ) -> Result<StreamedAnswer, ClientError> {
        let path = format!("{path}{}", query_string(query));
        let skip = usize::try_from(skip).unwrap_or(0) % self.urls.len().max(1);
        let (later, first) = self.urls.split_at(skip);
        first_answer(first.iter().chain(later), |url| {
            Ok(self.open(url, &path, STREAM)?.map(|response| {
                let (head, body) = response.into_parts();
                let lines = BufReader::new(body.into_reader());
                StreamedAnswer { headers: head.headers, lines, url: url.to_owned() }
            }))
        })
    }

    /// Asks for a stream of bytes that may take hours.
    pub(super) fn download(&self, path: &str) -> Result<BodyReader<'static>, ClientError> {
        let response = first_answer(&self.urls, |url| self.open(url, path, DOWNLOAD))?;
        Ok(response.into_body().into_reader())
    }

    pub(super) fn put(&self, path: &str, body: &str) -> Result<HttpAnswer, ClientError> {
        self.send(&Method::PUT, path, Some(body))
    }

    /// Puts a CSV file, which may take minutes.
    pub(super) fn upload(&self, path: &str, file: &[u8]) -> Result<HttpAnswer, ClientError> {
        first_answer(&self.urls, |url| {
            // A node that refuses says so before the file is sent.
            let request = self.head(&Method::PUT, url, path).header("expect", "100-continue");
            let request = request.header("content-type", "text/csv").body(file)?;
            let request = self.agent.configure_request(request).timeout_global(Some(UPLOAD));
            Ok(read(url, self.agent.run(request.build())?)?.checked())
        })
    }

    pub(super) fn patch(&self, path: &str, body: &str) -> Result<HttpAnswer, ClientError> {
        self.send(&Method::PATCH, path, Some(body))
    }

    pub(super) fn post_body(&self, path: &str, body: &str) -> Result<HttpAnswer, ClientError> {
        self.send(&Method::POST, path, Some(body))
    }

    pub(super) fn post(&self, path: &str) -> Result<HttpAnswer, ClientError> {
        self.request(&Method::POST, path)
    }

    pub(super) fn delete(&self, path: &str) -> Result<HttpAnswer, ClientError> {
        self.request(&Method::DELETE, path)
    }

    /// Every request may be made twice without harm, so a node that does not answer is passed over.
    fn request(&self, method: &Method, path: &str) -> Result<HttpAnswer, ClientError> {
        self.send(method, path, None)
    }

    fn send(
        &self,
        method: &Method,
        path: &str,
        body: Option<&str>,
    ) -> Result<HttpAnswer, ClientError> {
        first_answer(&self.urls, |url| Ok(self.ask(method, url, path, body)?.checked()))
    }

    fn ask(
        &self,
        method: &Method,
        url: &str,
        path: &str,
        body: Option<&str>,
    ) -> Result<HttpAnswer, ureq::Error> {
        let request = self.head(method, url, path);
        let response = match body {
            None => {
                let request = self.agent.configure_request(request.body(())?);
                self.agent.run(request.timeout_global(Some(self.patience)).build())
            }
            Some(body) => {
                let request = request.header("content-type", "application/json");
                self.agent.run(request.body(body.to_owned())?)
            }
        };
        read(url, response?)
    }

    /// Asks, and leaves the body to be read, for as long as a stream may take.
    fn open(&self, url: &str, path: &str, whole: Duration) -> Asked<Response<Body>> {
        let request = self.head(&Method::GET, url, path).body(())?;
        let request = self.agent.configure_request(request);
        let response = self.agent.run(request.timeout_global(Some(whole)).build())?;
        Ok(if response.status().is_success() { Ok(response) } else { Err(read(url, response)?) })
    }

    fn head(&self, method: &Method, url: &str, path: &str) -> Builder {
        let mark = if path.contains('?') { '&' } else { '?' };
        let wanted = if self.stale && *method == Method::GET {
            format!("{mark}consistency=stale")
        } else {
            String::new()
        };
        let mut request = Request::builder().method(method).uri(format!("{url}{path}{wanted}"));
        // As OpenTelemetry hands a trace to a child process.
        if let Ok(traceparent) = std::env::var("TRACEPARENT") {
            request = request.header("traceparent", encoded(&traceparent));
        }
        match self.credentials.token(url) {
            Some(token) => request.header("authorization", format!("Bearer {token}")),
            None => request,
        }
    }
}

/// What came of asking one node: no answer, a refusal, or what was wanted.
type Asked<T> = Result<Result<T, HttpAnswer>, ureq::Error>;

fn first_answer<'a, T>(
    urls: impl IntoIterator<Item = &'a String>,
    ask: impl Fn(&str) -> Asked<T>,
) -> Result<T, ClientError> {
    let (mut tried, mut unavailable) = (Vec::new(), None);
    for url in urls {
        match ask(url) {
            Ok(Ok(wanted)) => return Ok(wanted),
            // The next one may be able to.
            Ok(Err(answer)) if answer.status == StatusCode::SERVICE_UNAVAILABLE => {
                unavailable.get_or_insert(answer);
            }
            Ok(Err(answer)) => return Err(answer.refusal()),
            Err(error) => tried.push(format!("{url}: {error}")),
        }
    }
    Err(unavailable.map_or(ClientError::Unreachable { tried }, HttpAnswer::refusal))
}

fn advice(tried: &[String]) -> &'static str {
    if tried.iter().any(|why| why.contains("not valid for name")) {
        "ask by a name that the certificate has, or add this one to the node's admin.tls_names"
    } else if tried.iter().any(|why| why.contains("invalid peer certificate")) {
        "name the authority with --ca-file: admin-ca.pem of a node's data folder, which changes with the cluster's key"
    } else {
        "is the cluster up, and are the addresses right (--url or HOLDLINE_URL)?"
    }
}

/// The nodes of this host; where none is found, the usual address.
fn found(running: &[RunningNode]) -> Result<Vec<String>, ClientError> {
    let mut clusters: Vec<_> = running.iter().filter_map(RunningNode::cluster).collect();
    clusters.sort_unstable();
    clusters.dedup();
    if clusters.len() > 1 {
        let name = |node: &RunningNode| format!("{} {}", node.cluster().unwrap_or("?"), node.url());
        return Err(ClientError::SeveralClusters { nodes: running.iter().map(name).collect() });
    }
    let urls: Vec<_> = running.iter().map(RunningNode::url).collect();
    Ok(if urls.is_empty() { vec![DEFAULT_URL.to_owned()] } else { urls })
}

fn read(url: &str, mut response: Response<Body>) -> Result<HttpAnswer, ureq::Error> {
    let body = response.body_mut().with_config().limit(MAX_BODY).read_to_string()?;
    Ok(HttpAnswer { status: response.status(), body, url: url.to_owned() })
}

/// An answer that is read line by line. An answer that takes too long breaks off.
pub(super) struct StreamedAnswer {
    pub(super) headers: ureq::http::HeaderMap,
    lines: BufReader<BodyReader<'static>>,
    url: String,
}

impl StreamedAnswer {
    pub(super) fn read_until(&mut self, end: u8, line: &mut Vec<u8>) -> io::Result<usize> {
        self.lines.read_until(end, line)
    }

    pub(super) fn foreign(&self, detail: &str) -> ClientError {
        ClientError::Foreign { url: self.url.clone(), detail: detail.to_owned() }
    }

    pub(super) fn broke_off(&self) -> ClientError {
        ClientError::Unreachable { tried: vec![format!("{}: its answer breaks off", self.url)] }
    }
}

impl HttpAnswer {
    /// Reads the body.
    pub(super) fn read<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        serde_json::from_str(&self.body).map_err(|error| self.foreign(&error.to_string()))
    }

    fn checked(self) -> Result<Self, Self> {
        if self.status.is_success() { Ok(self) } else { Err(self) }
    }

    fn refusal(self) -> ClientError {
        match serde_json::from_str(&self.body) {
            Ok(problem) => ClientError::Refused(problem),
            Err(_) => self.foreign(&format!("status {}", self.status)),
        }
    }

    fn foreign(&self, detail: &str) -> ClientError {
        ClientError::Foreign { url: self.url.clone(), detail: detail.to_owned() }
    }
}

pub(super) fn query_string(query: &[(&str, Option<String>)]) -> String {
    let pairs = query.iter().filter_map(|(key, value)| Some((key, value.as_deref()?)));
    let pairs: Vec<_> = pairs.map(|(key, value)| format!("{key}={}", encoded(value))).collect();
    if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
}

/// Percent-encodes a query parameter value or a path segment (RFC 3986 section 2.1).
pub(super) fn encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b':');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Where a node's admin API is that says nothing else.
const DEFAULT_URL: &str = "http://127.0.0.1:8060";

const CONNECT: Duration = Duration::from_secs(2);
const WHOLE: Duration = Duration::from_secs(15);

/// For a stream from its first byte to its last.
const STREAM: Duration = Duration::from_secs(120);

/// For a rate deck until it is in force.
const UPLOAD: Duration = Duration::from_secs(30 * 60);

/// For a backup from its first byte to its last.
const DOWNLOAD: Duration = Duration::from_secs(24 * 3_600);

/// No page is larger, in bytes.
const MAX_BODY: u64 = 64 << 20;
