//! Prompts. A file is staged through the Raft log in throttled chunks, of which the last activates it.
//!
//! A file is decoded before it is stored, by the same helper process that decodes it for calls.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::header;
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{
    MAX_PROMPT_BYTES, PageView, Problem, PromptApi, PromptListQuery, PromptQuery,
    PromptRemovalQuery, PromptUploadQuery, PromptView, Raw, Reply, time,
};
use holdline_control::staging::{Stager, commit_idempotent};
use holdline_control::{ClusterApiError, Control};
use holdline_model::limits::{MAX_NAME_BYTES, STAGED_BYTES};
use holdline_model::prompt::{MAX_FORMAT_1_PROMPT_BYTES, PromptChunk, PromptCommand, PromptRecord};
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::{Command, Format, Name};
use holdline_runtime::{Replica, ReplicaError};
use holdline_supervisor::Relay;
use sha2::{Digest as _, Sha256};

use super::tenant::KnownTenants;
use crate::dispatch::Context;
use crate::params::{self, shortened};
use crate::{Caller, guard};

pub(super) struct Prompts {
    replica: Replica,
    known: KnownTenants,
    /// `None` on a node without a relay.
    relay: Option<Arc<dyn Relay>>,
    /// Held by the upload whose turn it is, so that parallel ones keep the throttle.
    turn: tokio::sync::Mutex<()>,
}

impl PromptApi<Context> for Prompts {
    async fn list_prompts(
        &self,
        Context { caller, .. }: &Context,
        query: PromptListQuery,
    ) -> Result<PageView<PromptView>, Problem> {
        let tenant = caller.resolve_tenant(query.tenant.map(Name::from))?;
        let limit = params::limit(query.limit)?;
        let cursor = query.cursor.unwrap_or_default().replacen('/', "\0", 1).into_bytes();
        let from = cursor.max(PromptRecord::key(tenant.as_deref().unwrap_or_default(), ""));
        let found = self.replica.read(move |state| state.scan_keyed(&from, limit + 1)).await?;
        let mut prompts =
            found.into_iter().map(|(_, prompt)| prompt).filter(|prompt: &PromptRecord| {
                tenant.as_ref().is_none_or(|tenant| prompt.tenant == *tenant)
            });
        let items = prompts.by_ref().take(limit).map(|prompt| self.view(prompt)).collect();
        let next = prompts.next().map(|prompt| format!("{}/{}", prompt.tenant, prompt.name));
        Ok(PageView { items, next })
    }

    async fn get_prompt(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        query: PromptQuery,
    ) -> Result<Reply<Raw>, Problem> {
        let prompt = self.stored(caller, query.tenant, &name).await?;
        let file = self.replica.read(move |state| state.prompt_file(&prompt)).await?;
        let file = file.ok_or_else(|| not_found(&name))?;
        let media_type = media_type(&file).unwrap_or("application/octet-stream");
        Ok(Reply::raw(([(header::CONTENT_TYPE, media_type)], file)))
    }

    async fn put_prompt(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        query: PromptUploadQuery,
        file: Body,
    ) -> Result<PromptView, Problem> {
        let tenant = owner(caller, query.tenant)?;
        self.known.check(caller, &tenant).await?;
        if !PromptRecord::is_valid_name(&name) {
            return Err(BadRequest::problem(
                format!("invalid name \"{}\"", shortened(&name)),
                format!(
                    "use up to {MAX_NAME_BYTES} letters, digits, dots, hyphens and underscores"
                ),
            ));
        }
        // `guard` has received the body.
        let file = to_bytes(file, MAX_PROMPT_BYTES).await;
        let file = file.map_err(|_| guard::too_large(MAX_PROMPT_BYTES))?;
        let _turn = self.turn.lock().await;
        self.check_playable(&file).await?;
        let content = file.clone();
        let prompt = PromptRecord {
            tenant,
            name: name.into(),
            hash: self.replica.run(move |_| Sha256::digest(&content).into()).await?,
            bytes: u32::try_from(file.len()).unwrap_or(u32::MAX),
            upload: getrandom::u64().map_err(|_| ReplicaError::Overloaded)?,
            uploaded_at: self.replica.clock.now(),
        };
        if query.dry_run {
            return Ok(self.view(prompt));
        }
        let mut stager = Stager::new(&self.replica);
        let count = file.len().div_ceil(STAGED_BYTES);
        for (index, chunk) in (0_u16..).zip(file.chunks(STAGED_BYTES)) {
            let chunk = PromptChunk(file.slice_ref(chunk));
            let stage = PromptCommand::Stage { prompt: prompt.clone(), index, chunk };
            stager.commit(usize::from(index), count, &Command::Prompt(Box::new(stage))).await?;
        }
        let view = self.view(prompt);
        let PromptView { name, tenant, bytes, sha256, .. } = &view;
        caller
            .audit([format!("prompt {name} of tenant {tenant}: {bytes} bytes, SHA-256 {sha256}")]);
        Ok(view)
    }

    async fn remove_prompt(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        query: PromptRemovalQuery,
    ) -> Result<(), Problem> {
        let PromptRecord { tenant, name, .. } = self.stored(caller, query.tenant, &name).await?;
        let what = format!("prompt \"{name}\" of tenant \"{tenant}\"");
        if !query.yes {
            let effect = format!("permanently deletes {what}, which calls can then no longer play");
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        let remove = Command::Prompt(Box::new(PromptCommand::Remove { tenant, name }));
        commit_idempotent(&self.replica, &remove).await?;
        caller.audit([format!("{what} removed")]);
        Ok(())
    }
}

impl Prompts {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            known: KnownTenants::new(control),
            relay: control.services.relay.clone(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    async fn check_playable(&self, file: &[u8]) -> Result<(), Problem> {
        let next_step = "convert it to another format, for example with ffmpeg -i FILE -ac 1 -ar 16000 prompt.wav";
        let invalid = |cause: String| BadRequest::problem(cause, next_step);
        media_type(file).ok_or_else(|| invalid("the file is neither WAV nor MP3".to_owned()))?;
        if file.len() > MAX_FORMAT_1_PROMPT_BYTES && self.replica.state.format() < Format::V2 {
            return Err(guard::too_large(MAX_FORMAT_1_PROMPT_BYTES));
        }
        let Some(relay) = &self.relay else { return Ok(()) };
        relay
            .decode(file.to_vec())
            .await
            .map(drop)
            .map_err(|cause| invalid(format!("the file cannot be played: {cause}")))
    }

    async fn stored(
        &self,
        caller: &Caller,
        tenant: Option<String>,
        name: &str,
    ) -> Result<PromptRecord, Problem> {
        let tenant = owner(caller, tenant)?;
        let wanted = Name::from(name);
        let found = self.replica.read(move |state| state.prompt(&tenant, &wanted)).await?;
        found.ok_or_else(|| not_found(name))
    }

    fn view(&self, prompt: PromptRecord) -> PromptView {
        let PromptRecord { tenant, name, hash, bytes, uploaded_at, .. } = prompt;
        let uploaded_at = time::format(self.replica.clock.read().offset.to_utc(uploaded_at));
        PromptView { name, tenant, bytes, sha256: hex::encode(hash), uploaded_at }
    }
}

fn owner(caller: &Caller, named: Option<String>) -> Result<Name, Problem> {
    Ok(caller.resolve_tenant(named.map(Name::from))?.unwrap_or_else(|| DEFAULT_TENANT.into()))
}

fn not_found(name: &str) -> Problem {
    let detail = format!("the tenant has no prompt \"{}\"", shortened(name));
    NotFound::problem(detail, "holdline prompt list shows the prompts and their tenants")
}

/// Recognizes a file by its first bytes. An MP3 starts with a tag, or with a frame of layer III.
fn media_type(file: &[u8]) -> Option<&'static str> {
    match file {
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'A', b'V', b'E', ..] => Some("audio/wav"),
        [b'I', b'D', b'3', ..] => Some("audio/mpeg"),
        [0xff, second, ..] if second & 0xe6 == 0xe2 => Some("audio/mpeg"),
        _ => None,
    }
}
