//! `PromptCommand`: stores and removes uploaded prompts. Apply treats their bytes as opaque.

use holdline_limit::LimitState;
use holdline_model::limits::{STAGED_ABANDONED_MS, STAGED_BYTES, is_within_share};
use holdline_model::prompt::{
    MAX_CHUNKS, MAX_PROMPT_BYTES, MAX_TENANT_CHUNKS, MAX_TENANT_PROMPTS, MAX_TENANT_UPLOADS,
    MAX_UPLOADS, PromptChunk, PromptCommand, PromptIndex, PromptRecord,
};
use holdline_model::{Name, Rejection, Reply, State};

use crate::LogPosition;
use crate::outcome::{ApplyOutcome, check_limit, out_of_bounds, over_limit};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &PromptCommand,
) -> Result<ApplyOutcome, S::Error> {
    let mut prompts = PromptWriter { index: state.keyed(&[])?.unwrap_or_default(), state };
    let outcome = match command {
        PromptCommand::Stage { prompt, index, chunk } => prompts.stage(prompt, *index, chunk)?,
        PromptCommand::Remove { tenant, name } => Ok(prompts.remove(tenant, name)?),
    };
    if outcome.is_ok() {
        prompts.state.put_keyed(&[], &prompts.index)?;
    }
    Ok(outcome.map(|()| Reply::At(position.index)))
}

/// Removes the prompts and uploads of a tenant that no longer exists.
pub(crate) fn follow_tenant<S: LimitState>(state: &mut S, tenant: &Name) -> Result<(), S::Error> {
    if state.limits(|table| table.tenants().has(tenant))? {
        return Ok(());
    }
    let Some(index) = state.keyed(&[])? else { return Ok(()) };
    let mut prompts = PromptWriter { state, index };
    for prompt in prompts.of_tenant(tenant)? {
        prompts.remove(tenant, &prompt.name)?;
    }
    prompts.discard(|upload| upload.tenant == *tenant)?;
    prompts.state.put_keyed(&[], &prompts.index)
}

/// Applies one command. The caller stores the index.
struct PromptWriter<'a, S> {
    state: &'a mut S,
    index: PromptIndex,
}

impl<S: LimitState> PromptWriter<'_, S> {
    fn stage(
        &mut self,
        prompt: &PromptRecord,
        index: u16,
        chunk: &PromptChunk,
    ) -> Result<Result<(), Rejection>, S::Error> {
        let rest = (prompt.bytes as usize).saturating_sub(usize::from(index) * STAGED_BYTES);
        if rest == 0
            || chunk.0.len() != rest.min(STAGED_BYTES)
            || prompt.bytes as usize > MAX_PROMPT_BYTES
            || !PromptRecord::is_valid_name(&prompt.name)
        {
            return Ok(Err(out_of_bounds("a chunk of a prompt")));
        }
        let key = PromptRecord::key(&prompt.tenant, &prompt.name);
        let upload = self.index.uploads.iter().find(|(upload, _)| upload == prompt);
        let staged = upload.map_or(0, |(_, staged)| *staged);
        if index < staged || self.state.keyed::<PromptRecord>(&key)?.as_ref() == Some(prompt) {
            return Ok(Ok(()));
        }
        if index > staged {
            return Ok(Err(Rejection::PromptNotStaged));
        }
        if index == 0
            && let Err(rejection) = self.begin(prompt)?
        {
            return Ok(Err(rejection));
        }
        self.state.put_keyed(&prompt.chunk_key(index), chunk)?;
        for (_, staged) in self.index.uploads.iter_mut().filter(|(upload, _)| upload == prompt) {
            *staged += 1;
        }
        if index + 1 == prompt.chunks() {
            self.index.uploads.retain(|(upload, _)| upload != prompt);
            self.remove(&prompt.tenant, &prompt.name)?;
            self.state.put_keyed(&key, prompt)?;
        }
        Ok(Ok(()))
    }

    /// Reserves the space of a new upload, and discards the uploads that it makes obsolete.
    fn begin(&mut self, new: &PromptRecord) -> Result<Result<(), Rejection>, S::Error> {
        if let Some(rejection) = crate::customer::unknown_tenant(&mut *self.state, &new.tenant)? {
            return Ok(Err(rejection));
        }
        let uploads = || self.index.uploads.iter().map(|(upload, _)| upload);
        let own = uploads().rev().filter(|upload| upload.tenant == new.tenant);
        let surplus = own.map(|upload| upload.upload).nth(MAX_TENANT_UPLOADS - 1);
        let is_obsolete = |upload: &PromptRecord| {
            new.uploaded_at.since(upload.uploaded_at) >= STAGED_ABANDONED_MS
                || (upload.tenant == new.tenant && upload.name == new.name)
                || surplus == Some(upload.upload)
        };
        let stored = self.of_tenant(&new.tenant)?;
        let kept = || uploads().filter(|upload| !is_obsolete(upload));
        let others = || {
            let all = stored.iter().chain(kept());
            all.filter(|other| other.tenant == new.tenant && other.name != new.name)
        };
        let size = |prompt: &PromptRecord| usize::from(prompt.chunks());
        let held = others().map(size).sum::<usize>() + size(new);
        let freed: usize = uploads().filter(|upload| is_obsolete(upload)).map(size).sum();
        let used = (self.index.chunks as usize).saturating_sub(freed) + size(new);
        let checked = if held > MAX_TENANT_CHUNKS {
            Err(over_limit(MAX_TENANT_CHUNKS * STAGED_BYTES, "bytes in one tenant's prompts"))
        } else if !is_within_share(held, used, MAX_CHUNKS) {
            Err(over_limit(MAX_CHUNKS * STAGED_BYTES, "bytes in all prompts"))
        } else {
            check_limit(others().count() + 1, MAX_TENANT_PROMPTS, "prompts of one tenant")
                .and(check_limit(kept().count() + 1, MAX_UPLOADS, "unfinished uploads of prompts"))
        };
        if checked.is_ok() {
            self.discard(is_obsolete)?;
            self.index.chunks += u32::from(new.chunks());
            self.index.uploads.push((new.clone(), 0));
        }
        Ok(checked)
    }
}

impl<S: State> PromptWriter<'_, S> {
    fn of_tenant(&self, tenant: &Name) -> Result<Vec<PromptRecord>, S::Error> {
        let from = PromptRecord::key(tenant, "");
        let found = self.state.scan_keyed::<PromptRecord>(&from, MAX_TENANT_PROMPTS)?;
        let prompts = found.into_iter().map(|(_, prompt)| prompt);
        Ok(prompts.take_while(|prompt| prompt.tenant == *tenant).collect())
    }

    fn remove(&mut self, tenant: &Name, name: &Name) -> Result<(), S::Error> {
        let key = PromptRecord::key(tenant, name);
        let Some(prompt) = self.state.keyed::<PromptRecord>(&key)? else { return Ok(()) };
        self.state.delete_keyed::<PromptRecord>(&key)?;
        self.release(&prompt)
    }

    fn discard(&mut self, is_discarded: impl Fn(&PromptRecord) -> bool) -> Result<(), S::Error> {
        for (upload, staged) in std::mem::take(&mut self.index.uploads) {
            if is_discarded(&upload) {
                self.release(&upload)?;
            } else {
                self.index.uploads.push((upload, staged));
            }
        }
        Ok(())
    }

    fn release(&mut self, prompt: &PromptRecord) -> Result<(), S::Error> {
        debug_assert!(self.index.chunks >= u32::from(prompt.chunks()), "it was counted");
        self.index.chunks = self.index.chunks.saturating_sub(prompt.chunks().into());
        (0..prompt.chunks())
            .try_for_each(|index| self.state.delete_keyed::<PromptChunk>(&prompt.chunk_key(index)))
    }
}
