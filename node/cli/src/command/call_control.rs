//! `holdline call create`, `hold`, `resume`, `transfer`, `redirect` and `digits`.
//!
//! Every request carries an `Idempotency-Key`, because the client sends it again to the next node
//! when one does not respond.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    CallBody, CallDetailView, CallSide, CallTransferBody, CallView, Client, ClientError,
    DigitsBody, RedirectBody, Response,
};

use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::repeat::{self, WaitArgs};
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum ControlCommand {
    /// Place a call, and connect it to a second party or hand it to an application
    ///
    /// With --wait, waits until the call has ended, and fails if it was not answered, if its
    /// application failed, or if its last Dial connected no party.
    Create(Box<CreateArgs>),
    /// Put both parties of a call on hold
    Hold {
        /// Call ID, as shown by `call list`
        id: String,
    },
    /// Resume a call that `call hold` has put on hold
    Resume {
        /// Call ID, as shown by `call list`
        id: String,
    },
    /// Replace one party of a call, once the new party has answered
    Transfer {
        /// Call ID, as shown by `call list`
        id: String,
        /// The new party: a number, sip:USER@HOST or user:NAME@DOMAIN
        party: String,
        /// The party that leaves the call
        #[arg(long, default_value = "callee", value_parser = human::one_of::<CallSide>(SIDES))]
        side: CallSide,
    },
    /// Hand a call to another application, or give it new verbs
    Redirect {
        /// Call ID, as shown by `call list`
        id: String,
        #[command(flatten)]
        next: InstructionArgs,
    },
    /// Send DTMF digits to one party of a call
    Digits {
        /// Call ID, as shown by `call list`
        id: String,
        /// 0 to 9, *, # and A to D; w waits for half a second
        digits: String,
        /// The party that receives the digits
        #[arg(long, default_value = "callee", value_parser = human::one_of::<CallSide>(SIDES))]
        side: CallSide,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    /// The party to call: a number, sip:USER@HOST or user:NAME@DOMAIN
    party: String,
    /// Caller ID: a number of the tenant, or user:NAME@DOMAIN
    #[arg(long, value_name = "NUMBER")]
    caller: String,
    /// Tenant that pays [default: the token's tenant, or else "default"]
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    #[command(flatten)]
    next: InstructionArgs,
    /// URL that receives the call's events
    #[arg(long, value_name = "URL")]
    status_callback: Option<String>,
    /// How long the party may ring [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = human::seconds)]
    timeout: Option<u64>,
    /// End the call this long after its answer
    #[arg(long, value_name = "DURATION", value_parser = human::seconds)]
    max_duration: Option<u64>,
    /// Add a header to the INVITE; its name starts with X-. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    sip_header: Vec<(String, String)>,
    /// Store your own data with the call. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    metadata: Vec<(String, String)>,
    /// Idempotency key: a repeat with the same key places no second call [default: a random key]
    #[arg(long)]
    key: Option<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

// What the call does next.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct InstructionArgs {
    /// Dial this party and connect it
    #[arg(long, value_name = "PARTY")]
    connect_to: Option<String>,
    /// Run this configured application
    #[arg(long, value_name = "NAME")]
    application: Option<String>,
    /// Run the application at this URL
    #[arg(long, value_name = "URL")]
    application_url: Option<String>,
    /// Run the verbs in this file, which contains TwiML or JSON
    #[arg(long, value_name = "FILE")]
    instructions: Option<PathBuf>,
}

impl InstructionArgs {
    fn body(&self) -> Result<RedirectBody, CliError> {
        let read = |path: &PathBuf| {
            let text = std::fs::read_to_string(path);
            text.map(Into::into).map_err(|error| CliError::File { path: path.clone(), error })
        };
        Ok(RedirectBody {
            connect_to: self.connect_to.clone(),
            application: self.application.clone(),
            url: self.application_url.clone(),
            instructions: self.instructions.as_ref().map(read).transpose()?,
            ..RedirectBody::default()
        })
    }
}

pub(super) fn run(
    target: &ClusterTarget,
    command: &ControlCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let (request, done) = match command {
        ControlCommand::Create(args) => return create(target, args, output),
        ControlCommand::Hold { id } => (api::hold_call(id), format!("holding call {id}")),
        ControlCommand::Resume { id } => (api::resume_call(id), format!("resuming call {id}")),
        ControlCommand::Transfer { id, party, side } => (
            api::transfer_call(id, &CallTransferBody { to: party.clone(), side: *side }),
            format!("dialing {party}, which replaces the {side} of call {id}"),
        ),
        ControlCommand::Redirect { id, next } => {
            (api::redirect_call(id, &next.body()?), format!("redirecting call {id}"))
        }
        ControlCommand::Digits { id, digits, side } => (
            api::send_digits(id, &DigitsBody { digits: digits.clone(), side: *side }),
            format!("sending the digits to the {side} of call {id}"),
        ),
    };
    let response = target.client()?.with_header(KEY, human::random_key()).send(request)?;
    if target.view(&response, output)?.is_some() {
        output.line(&done)?;
    }
    Ok(())
}

fn create(target: &ClusterTarget, args: &CreateArgs, output: &mut Console) -> Result<(), CliError> {
    let RedirectBody { connect_to, url, application, instructions, .. } = args.next.body()?;
    let body = CallBody {
        tenant: args.tenant.clone(),
        to: args.party.clone(),
        from: args.caller.clone(),
        connect_to,
        url,
        application,
        instructions,
        status_callback: args.status_callback.clone(),
        timeout_s: args.timeout,
        max_duration_s: args.max_duration,
        headers: args.sip_header.iter().cloned().collect(),
        metadata: args.metadata.iter().cloned().collect(),
        ..CallBody::default()
    };
    let client = target.client()?;
    let key = args.key.clone().unwrap_or_else(human::random_key);
    let mut response =
        place(client.clone().with_header(KEY, key.clone()), &body).inspect_err(|error| {
            if is_undecided(error) {
                output.note(&format!("the call may have been placed: retry with --key {key}"));
            }
        })?;
    let CallView { id, status, .. } = response.read()?.call;
    if !target.is_json() {
        output.line(&format!("call {id} to {} is {status}", args.party))?;
    }
    args.wait.until(|| {
        response = client.send(api::show_call(&id))?;
        let call = response.read()?.call;
        Ok(call.ended_at.is_none().then(|| format!("call {id} is {}", call.status)))
    })?;
    // This prints the JSON, if that was asked for.
    let is_text = target.view(&response, output)?.is_some();
    let CallDetailView { call, end, .. } = response.read()?;
    let Some(end) = end.filter(|_| args.wait.is_set()) else { return Ok(()) };
    if call.answered_at.is_none() {
        let outcome = format!("{} ({} {})", call.status, end.status, end.cause);
        let error = format!("the call was not answered: {outcome}; see: holdline call trace {id}");
        return Err(CliError::failed(error));
    }
    if end.is_script_failure() {
        let error = format!(
            "the call was answered, and then ended: {}; see: holdline call trace {id}",
            end.cause
        );
        return Err(CliError::failed(error));
    }
    if is_text {
        output.line(&format!("call {id} is {}: {}", call.outcome(), end.cause))?;
    }
    Ok(())
}

/// Sends the request until its outcome is known, starting at another node each time.
fn place(mut client: Client, body: &CallBody) -> Result<Response<CallDetailView>, ClientError> {
    for _ in 1..ATTEMPTS {
        match client.send(api::create_call(body)) {
            Err(error) if is_undecided(&error) => repeat::pause(RETRY_DELAY),
            outcome => return outcome,
        }
        client = client.rotated(1);
    }
    client.send(api::create_call(body))
}

/// A 429 is transient too, but shows that no call was placed.
fn is_undecided(error: &ClientError) -> bool {
    error.is_transient() && error.status() != Some(429)
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

const KEY: &str = "idempotency-key";
const SIDES: [&str; 2] = [CallSide::Caller.as_str(), CallSide::Callee.as_str()];
/// The attempts outlast an election and a takeover.
const ATTEMPTS: usize = 4;
const RETRY_DELAY: Duration = Duration::from_secs(1);
