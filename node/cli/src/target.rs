//! The global options, and the API client for the cluster that they select.
//!
//! The token comes from an option, a context, or the data directory of a node on this host. It is
//! never sent to another host in plaintext.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::ValueEnum;
use holdline_api::{Client, ClientError, Request, Response, encoded};
use serde::de::DeserializeOwned;
use ureq::http::Uri;

use crate::contexts::{ClusterContext, Contexts};
use crate::credentials::{self, CredentialsError, TokenArg, TokenFile, certificates, text_of};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::running::RunningNode;

/// Global options: the cluster to connect to, the credentials, and the output format.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct ClusterTarget {
    /// Admin API URLs, comma-separated and tried in order. Defaults to the current context, or else
    /// to the nodes running on this host
    #[arg(long, env = "HOLDLINE_URL", value_delimiter = ',', global = true)]
    pub(crate) url: Vec<String>,
    /// File that contains the API token. Alternatively, set HOLDLINE_TOKEN. Not needed on a node's
    /// own host
    #[arg(long, value_name = "FILE", env = "HOLDLINE_TOKEN_FILE", value_parser = credentials::token_file(), global = true)]
    token_file: Option<TokenArg>,
    /// Always rejected, because other users could read the token in the process list
    #[arg(long, hide = true, value_parser = credentials::reject, global = true)]
    token: Option<String>,
    #[command(flatten)]
    pub(crate) trust: TrustArgs,
    /// Allow stale reads from the node's local state. Use this when the cluster has no quorum
    #[arg(long, global = true)]
    pub(crate) stale: bool,
    /// Confirm destructive actions without a prompt. Required for them when there is no terminal
    #[arg(short, long, global = true)]
    pub(crate) yes: bool,
    /// Repeat a read-only command until Ctrl-C, every 2s or at the given interval
    #[arg(long, value_name = "DURATION", value_parser = human::seconds, global = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "2s")]
    pub(crate) watch: Option<u64>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", global = true)]
    #[arg(value_enum, default_value_t = OutputFormat::Table)]
    pub(crate) output: OutputFormat,
}

/// Global options that select a context and configure TLS.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TrustArgs {
    /// Use this context instead of the current one
    #[arg(long, value_name = "NAME", env = "HOLDLINE_CONTEXT", global = true)]
    pub(crate) context: Option<String>,
    /// CA certificate (PEM) to trust for HTTPS, such as admin-ca.pem from a node's data directory.
    /// Defaults to the public web CAs
    #[arg(long, value_name = "FILE", env = "HOLDLINE_CA_FILE", global = true)]
    pub(crate) ca_file: Option<PathBuf>,
    /// Cluster key, from which to derive the CA of the nodes' own HTTPS certificates. Ignored if
    /// there is a CA certificate
    #[arg(long, value_name = "FILE", env = "HOLDLINE_CLUSTER_KEY_FILE", global = true)]
    pub(crate) cluster_key_file: Option<PathBuf>,
    /// Client certificate (PEM) to authenticate with instead of a token
    #[arg(long, value_name = "FILE", env = "HOLDLINE_CLIENT_CERT", global = true)]
    pub(crate) client_cert: Option<PathBuf>,
    /// Private key of the client certificate, if it is in a separate file
    #[arg(long, value_name = "FILE", env = "HOLDLINE_CLIENT_KEY", global = true)]
    pub(crate) client_key: Option<PathBuf>,
}

/// The output format of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Tables and text
    Table,
    /// The API's JSON response
    Json,
}

impl ClusterTarget {
    pub(crate) fn is_json(&self) -> bool {
        self.output == OutputFormat::Json
    }

    /// Returns an option that selects a cluster or credentials, unless it comes from the environment.
    pub(crate) fn connection_option(&self) -> Option<&'static str> {
        let trust = &self.trust;
        let options = [
            ("--url", "HOLDLINE_URL", !self.url.is_empty()),
            ("--context", "HOLDLINE_CONTEXT", trust.context.is_some()),
            ("--token-file", "HOLDLINE_TOKEN_FILE", self.token_file.is_some()),
            ("--ca-file", "HOLDLINE_CA_FILE", trust.ca_file.is_some()),
            ("--cluster-key-file", "HOLDLINE_CLUSTER_KEY_FILE", trust.cluster_key_file.is_some()),
            ("--client-cert", "HOLDLINE_CLIENT_CERT", trust.client_cert.is_some()),
            ("--client-key", "HOLDLINE_CLIENT_KEY", trust.client_key.is_some()),
        ];
        options.into_iter().find_map(|(option, variable, is_set)| {
            (is_set && std::env::var_os(variable).is_none()).then_some(option)
        })
    }

    /// Returns a client for the selected cluster.
    ///
    /// # Errors
    /// The credentials are unusable, or several clusters run on this host and none was selected.
    pub(crate) fn client(&self) -> Result<Client, CliError> {
        self.client_for(ClusterContext::of(self)?)
    }

    /// Returns a client for `context`, which need not have been saved.
    pub(crate) fn client_for(&self, context: ClusterContext) -> Result<Client, CliError> {
        let tls = context.tls()?;
        let running = RunningNode::all();
        let is_exposed =
            |url: &&String| is_remote_plaintext(url) && !running.iter().any(|node| node.is_at(url));
        if let Some(url) = context.urls.iter().find(is_exposed) {
            return Err(CredentialsError::Plaintext(url.clone()).into());
        }
        let urls = if context.urls.is_empty() { local_urls(&running)? } else { context.urls };
        let local_token = move |url: &str| {
            let is_at_url = |node: &RunningNode| node.is_at(url);
            // A command that waits for the cluster may have started before the node.
            let known = running.iter().find(|node| is_at_url(node)).cloned();
            known.or_else(|| RunningNode::all().into_iter().find(is_at_url))?.token()
        };
        let given = context.token.map(|token| token.0);
        let token = move |url: &str| {
            // A node replaces its generated token when it restarts, which a command may wait for.
            let current = context.token_path.as_deref().and_then(credentials::current_token);
            current
                .or_else(|| given.clone())
                .or_else(|| context.client_cert.is_none().then(|| local_token(url))?)
        };
        let client = Client::new(urls, tls, token).with_stale_reads(self.stale);
        // OpenTelemetry passes the trace context to a child process in this variable.
        Ok(match std::env::var("TRACEPARENT") {
            Ok(traceparent) => client.with_header("traceparent", encoded(&traceparent)),
            Err(_) => client,
        })
    }

    /// Sends a request, and continues as [`Self::view`].
    pub(crate) fn fetch<T: DeserializeOwned>(
        &self,
        request: Request<T>,
        output: &mut Console,
    ) -> Result<Option<T>, CliError> {
        self.view(&self.client()?.send(request)?, output)
    }

    /// Like [`Self::fetch`], for a request that may need confirmation.
    pub(crate) fn fetch_confirmed<T: DeserializeOwned>(
        &self,
        request: impl Fn(bool) -> Request<T>,
        output: &mut Console,
    ) -> Result<Option<T>, CliError> {
        let response = self.send_confirmed(&self.client()?, output, |yes, _| request(yes))?;
        self.view(&response, output)
    }

    /// Returns a response for the command to print as text. With `-o json`, prints the response
    /// itself and returns `None`.
    pub(crate) fn view<T: DeserializeOwned>(
        &self,
        response: &Response<T>,
        output: &mut Console,
    ) -> Result<Option<T>, CliError> {
        if self.is_json() {
            output.line(&response.body)?;
            return Ok(None);
        }
        Ok(Some(response.read()?))
    }

    /// Sends a request whose response has no body. Prints `done` unless the output is JSON.
    pub(crate) fn perform(
        &self,
        request: Request<()>,
        done: &str,
        output: &mut Console,
    ) -> Result<(), CliError> {
        self.client()?.send(request)?;
        if self.is_json() { Ok(()) } else { Ok(output.line(done)?) }
    }

    /// Like [`Self::perform`], for a request that needs confirmation.
    pub(crate) fn perform_confirmed(
        &self,
        request: impl Fn(bool) -> Request<()>,
        done: &str,
        output: &mut Console,
    ) -> Result<(), CliError> {
        self.send_confirmed(&self.client()?, output, |yes, _| request(yes))?;
        if self.is_json() { Ok(()) } else { Ok(output.line(done)?) }
    }

    /// Asks the user to confirm a destructive action, unless `--yes` was given. Fails without a
    /// terminal.
    pub(crate) fn confirm(&self, question: &str, output: &mut Console) -> Result<(), CliError> {
        if self.yes || output.confirm(question)? {
            Ok(())
        } else if output.is_interactive() {
            Err(CliError::Declined)
        } else {
            Err(CliError::Unconfirmed(question.trim_end_matches(" Continue?").to_owned()))
        }
    }

    /// Sends a request that may be destructive. If the node requires confirmation, obtains it for
    /// the effects that the node reports, and repeats the request. `request` is given whether the
    /// effects are confirmed, and the configuration version that the node planned against.
    pub(crate) fn send_confirmed<T>(
        &self,
        client: &Client,
        output: &mut Console,
        request: impl Fn(bool, Option<u64>) -> Request<T>,
    ) -> Result<Response<T>, CliError> {
        let problem = match crate::progress::send(client, request(self.yes, None)) {
            Err(ClientError::Rejected(problem)) if problem.needs_confirmation() => problem,
            other => return Ok(other?),
        };
        let effects: Vec<_> = problem.detail.lines().collect();
        self.confirm(&format!("This {}. Continue?", effects.join("; ")), output)?;
        Ok(crate::progress::send(client, request(true, problem.version))?)
    }
}

impl ClusterContext {
    /// Returns the context that the global options select, with their overrides applied.
    pub(super) fn of(target: &ClusterTarget) -> Result<Self, CredentialsError> {
        Contexts::load()?
            .choose(target.trust.context.as_deref(), &urls(target))?
            .overridden_by(target)
    }

    /// Applies the overrides from options and environment variables.
    pub(super) fn overridden_by(
        mut self,
        target: &ClusterTarget,
    ) -> Result<Self, CredentialsError> {
        let trust = &target.trust;
        if !target.url.is_empty() {
            self.urls = urls(target);
        }
        if let Some(path) = &trust.ca_file {
            let pem = text_of(path)?;
            if certificates(&pem).is_empty() {
                return Err(CredentialsError::file(path, "no PEM certificate found"));
            }
            self.ca = Some(pem);
        }
        let needs_ca = self.ca.is_none() && self.urls.iter().any(|url| url.starts_with("https:"));
        if let Some(path) = trust.cluster_key_file.as_ref().filter(|_| needs_ca) {
            self.ca = Some(credentials::derived_ca(path)?);
        }
        if trust.client_cert.is_some() {
            let absolute = |path: &Option<PathBuf>| std::path::absolute(path.as_ref()?).ok();
            self.client_cert = absolute(&trust.client_cert);
            self.client_key = absolute(&trust.client_key);
            self.token = None;
        }
        let set = || std::env::var("HOLDLINE_TOKEN").ok().map(TokenFile);
        if let Some(TokenArg { token, path }) = target.token_file.clone() {
            self.token = Some(token.map_err(CredentialsError::TokenFile)?);
            self.token_path = path;
        } else {
            self.token = set().or(self.token);
        }
        Ok(self)
    }
}

fn urls(target: &ClusterTarget) -> Vec<String> {
    target.url.iter().map(|url| url.trim_end_matches('/').to_owned()).collect()
}

fn is_remote_plaintext(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_here = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    uri.scheme_str() != Some("https") && !is_here
}

/// Returns the URLs of the nodes on this host, or the default URL if there are none.
fn local_urls(running: &[RunningNode]) -> Result<Vec<String>, CliError> {
    let mut clusters: Vec<_> = running.iter().filter_map(RunningNode::cluster).collect();
    clusters.sort_unstable();
    clusters.dedup();
    if clusters.len() > 1 {
        let name = |node: &RunningNode| format!("{} {}", node.cluster().unwrap_or("?"), node.url());
        return Err(CliError::SeveralClusters { nodes: running.iter().map(name).collect() });
    }
    let urls: Vec<_> = running.iter().map(RunningNode::url).collect();
    Ok(if urls.is_empty() { vec![DEFAULT_URL.to_owned()] } else { urls })
}

/// The default address of a node's admin API.
const DEFAULT_URL: &str = "http://127.0.0.1:8060";
