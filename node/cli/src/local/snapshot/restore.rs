//! `holdline snapshot restore`: creates the data directory of the node that founds a new cluster.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use holdline_api::counted;
use holdline_api::time;
use holdline_config::{
    ClusterKey, Config, Environment, SecretCipher, UndecryptableSecret, pause_outbound, read_secret,
};
use holdline_model::access::AuthToken;
use holdline_model::recording::Manifest;
use holdline_model::tenant::{TenantChunk, TenantEdit, TenantRecord};
use holdline_model::{ClusterId, ConfigVersion, Format, GroupId, NodeId, State as _};
use holdline_raft::{Member, Restore, Restored};
use holdline_server::Clock;
use holdline_storage::backup::{BackupHeader, load, verify_state};
use holdline_storage::data_dir::NewDataDir;
use holdline_storage::{Engine, SnapshotStore, StateError, StateStore};

use super::{BackupCommandError, KeyArgs, invalid, replaced, required_key, unlocked};
use crate::error::CliError;
use crate::output::Console;

/// How to decrypt the secrets in the backed-up configuration and rows, and the auth tokens.
pub(super) enum SavedSecrets {
    SameKey,
    OldKey(ClusterKey),
    Lost,
}

impl SavedSecrets {
    pub(super) fn new(old_key: Option<&Path>, are_lost: bool) -> Result<Self, BackupCommandError> {
        let Some(file) = old_key else {
            return Ok(if are_lost { Self::Lost } else { Self::SameKey });
        };
        let key = read_secret(file)
            .and_then(|text| ClusterKey::read(&text).map_err(|error| error.to_string()));
        Ok(Self::OldKey(key.map_err(BackupCommandError::Unsuitable)?))
    }

    /// Encrypts the secrets in the text of a configuration version or a row with the new key.
    fn reencrypt(
        &self,
        saved: &mut String,
        cipher: &SecretCipher,
    ) -> Result<(), BackupCommandError> {
        let opened = match self {
            Self::SameKey => cipher.decrypt(saved),
            Self::OldKey(old) => SecretCipher::new(old).decrypt(saved),
            Self::Lost => Ok(cipher.replace(saved)),
        };
        *saved = cipher.encrypt(&opened.map_err(|cause| needs_old_key(&cause))?);
        Ok(())
    }

    /// Returns `None` if the secrets are lost. The tenant then gets a new token when it needs one.
    fn reencrypt_token(
        &self,
        saved: &AuthToken,
        cipher: &SecretCipher,
    ) -> Option<Result<AuthToken, BackupCommandError>> {
        let old = match self {
            Self::SameKey => cipher,
            Self::OldKey(old) => &SecretCipher::new(old),
            Self::Lost => return None,
        };
        let token = old.decrypt_auth_token(saved).map_err(|cause| needs_old_key(&cause));
        Some(token.map(|token| cipher.encrypt_auth_token(&saved.tenant, &token)))
    }
}

/// Encrypts the keys of all recordings with the new key. One that the old key does not open is kept.
/// There may be millions, so only one page is in memory at a time.
fn reencrypt_recordings(
    state: &StateStore,
    old: &SecretCipher,
    new: &SecretCipher,
) -> Result<(), StateError> {
    let Some(applied) = state.applied() else { return Ok(()) };
    let mut from = Vec::new();
    loop {
        let page = state.reader().scan_keyed::<Manifest>(&from, MANIFESTS_PER_PAGE)?;
        let Some((last, _)) = page.last() else { return state.flush() };
        from = [&last[..], &[0]].concat();
        let mut batch = state.batch();
        for (key, mut manifest) in page {
            for run in &mut manifest.runs {
                if let Some(key) = old.decrypt_recording_key(manifest.id, run.id, &run.key) {
                    run.key = new.encrypt_recording_key(manifest.id, run.id, &key).into();
                }
            }
            batch.put_keyed(&key, &manifest)?;
        }
        batch.commit(&applied)?;
        state.write_out()?;
    }
}

fn needs_old_key(cause: &UndecryptableSecret) -> BackupCommandError {
    BackupCommandError::Restore(format!(
        "{cause}: pass the old cluster key with --old-cluster-key-file, or restore --without-secrets"
    ))
}

pub(super) fn run(
    file: &Path,
    config: Option<&Path>,
    key_args: &KeyArgs,
    secrets: &SavedSecrets,
    trust_clock: bool,
    output: &mut Console,
) -> Result<(), CliError> {
    let key = &required_key(key_args)?;
    let config = Config::load_from(config, &Environment::of_process(), None)?;
    // Verify the state before touching the data directory.
    let mut reader = unlocked(file, key)?;
    let contents = verify_state(&mut reader).map_err(|cause| invalid(file, cause))?;
    let header = reader.header().clone();
    if header.group != GROUP {
        let cause = format!("the backup belongs to Raft group {}", header.group);
        return Err(BackupCommandError::Unsuitable(cause).into());
    }
    if config.cluster.members.is_empty() {
        let cause = "the node file has no cluster.members: list the members of the new cluster";
        return Err(BackupCommandError::Unsuitable(cause.to_owned()).into());
    }
    let format = Format(u8::try_from(header.format).unwrap_or(u8::MAX));
    let data_dir = NewDataDir::begin(&config.node.data_dir, &config.identity(), format);
    let data_dir = data_dir.map_err(BackupCommandError::DataDir)?;
    let mut reader = unlocked(file, key)?;
    let opened = holdline_server::open_engine(data_dir.path(), &config);
    let (engine, _) = opened.map_err(|cause| BackupCommandError::Restore(cause.to_string()))?;
    load(&mut reader, engine.as_ref()).map_err(|cause| invalid(file, cause))?;
    let (restored, unknown) = install(engine, &data_dir, &header, &config, secrets, trust_clock)?;
    data_dir.finish().map_err(BackupCommandError::DataDir)?;
    let records: u64 = contents.tables.iter().map(|(_, count)| count).sum();
    let Restored { calls_ended, slots_reassigned, tokens_suspended, .. } = restored;
    output.line(&format!(
        "restored {} from the backup of cluster {} taken at {}: {records}, \
         {calls_ended} ended, {slots_reassigned} reassigned",
        config.node.data_dir.display(),
        header.metadata.cluster,
        time::format(header.metadata.at.utc()),
        records = counted(records, "record"),
        calls_ended = counted(calls_ended, "call"),
        slots_reassigned = counted(slots_reassigned, "slot")
    ))?;
    let old = replaced::path(&config);
    let old = old.display();
    output.line(&match unknown {
        None => format!("The revocations and erasures that {old} has since the backup were repeated."),
        Some(why) => format!(
            "{old} {why}, so it is not known what was revoked or erased since the backup. {} expired: \
             renew those that are still wanted with holdline token renew NAME. Repeat the erasures.",
            counted(tokens_suspended, "API token")
        ),
    })?;
    for line in next_steps(file, key_args, &header, config.node.id) {
        output.line(&line)?;
    }
    if is_copy(&header, &config) {
        output.line(
            "The cluster has another name, so its outbound traffic is paused: it contacts no trunk, \
             sink or webhook. If it replaces the original, remove [outbound] with: holdline config edit",
        )?;
    }
    Ok(())
}

/// Returns whether the new cluster may run beside the one that was backed up.
fn is_copy(header: &BackupHeader, config: &Config) -> bool {
    header.metadata.cluster != config.cluster.name
}

fn next_steps(file: &Path, key: &KeyArgs, header: &BackupHeader, node: NodeId) -> Vec<String> {
    let mut steps = vec![format!(
        "Restore no other node. Start all members, the others with empty data directories, and \
         then run on node {node}: holdline cluster init"
    )];
    if header.cdrs.from < header.cdrs.to {
        let is_full = header.history == Some(header.cdrs) && header.missing.is_empty();
        let file = file.display();
        let files = match header.history {
            Some(_) if is_full => file.to_string(),
            Some(_) => format!("{file} EARLIER_BACKUPS..."),
            None => "BACKUPS_WITH_CDRS...".to_owned(),
        };
        let load = format!("holdline snapshot load-cdrs {files}");
        let how = key.key_file.as_ref().map_or_else(
            || format!(", with the same HOLDLINE_BACKUP_KEY: {load}"),
            |key| format!(": {load} --key-file {}", key.display()),
        );
        steps.push(format!("The cluster then serves calls. Load the CDRs{how}"));
    }
    steps.push(
        "Purging of expired CDRs is paused. Once the cluster is verified, run: holdline cdr \
         retention resume"
            .to_owned(),
    );
    steps
}

/// Also returns why the replaced store could not be used, if so.
fn install(
    engine: Arc<dyn Engine>,
    data_dir: &NewDataDir,
    header: &BackupHeader,
    config: &Config,
    secrets: &SavedSecrets,
    trust_clock: bool,
) -> Result<(Restored, Option<String>), BackupCommandError> {
    let failed = |error: &dyn std::error::Error| BackupCommandError::Restore(error.to_string());
    let snapshots =
        SnapshotStore::open(&data_dir.snapshots_path()).map_err(|error| failed(&error))?;
    let members: BTreeMap<_, _> = config
        .cluster
        .members
        .iter()
        .cloned()
        .map(|member| (member.id, Member { rpc: member.rpc, pop: member.pop, role: member.role }))
        .collect();
    let cipher = SecretCipher::new(&config.cluster.key);
    let (cluster, saved, tokens, rows, chunks) = {
        let state = StateStore::open(Arc::clone(&engine), GROUP, &snapshots);
        let state = state.map_err(|error| failed(&error))?;
        if let SavedSecrets::OldKey(old) = secrets {
            reencrypt_recordings(&state, &SecretCipher::new(old), &cipher)
                .map_err(|error| failed(&error))?;
        }
        let reader = state.reader();
        let tokens = reader.scan_keyed::<AuthToken>(&[], usize::MAX);
        let rows = reader.scan_keyed::<TenantRecord>(&[], usize::MAX);
        let chunks = reader.scan_keyed::<TenantChunk>(&[], usize::MAX);
        (reader.cluster().map(|record| record.cluster), reader.configs(), tokens, rows, chunks)
    };
    let old_key = if let SavedSecrets::OldKey(old) = secrets { *old } else { config.cluster.key };
    let later = replaced::open(config, old_key, cluster, header.metadata.applied_index);
    let mut configs: Vec<ConfigVersion> = saved.into_iter().map(Arc::unwrap_or_clone).collect();
    if is_copy(header, config) {
        // A rollback must not end the pause.
        for version in &mut configs {
            version.text = pause_outbound(&version.text).map_err(|error| failed(&error))?;
        }
    }
    let mut tenants = rows.map_err(|error| failed(&error))?;
    let mut tenant_chunks = chunks.map_err(|error| failed(&error))?;
    let staged = tenant_chunks.iter_mut().flat_map(|(_, chunk)| chunk.0.iter_mut());
    let staged = staged.filter_map(|edit| match edit {
        TenantEdit::Put(row) => Some(&mut row.text),
        TenantEdit::Remove(_) => None,
    });
    (configs.iter_mut().map(|version| &mut version.text))
        .chain(tenants.iter_mut().map(|(_, row)| &mut row.text))
        .chain(staged)
        .try_for_each(|text| secrets.reencrypt(text, &cipher))?;
    let tokens = match &later {
        Ok(later) => later.scan_keyed::<AuthToken>(&[], usize::MAX).and_then(|rotated| {
            let saved = BTreeMap::from_iter(tokens?);
            Ok(rotated.into_iter().filter(|(tenant, _)| saved.contains_key(tenant)).collect())
        }),
        Err(_) => tokens,
    };
    let tokens = tokens.map_err(|error| failed(&error))?.into_iter();
    let tokens = tokens.filter_map(|(_, token)| secrets.reencrypt_token(&token, &cipher));
    let auth_tokens = tokens.collect::<Result<_, _>>()?;
    // The ages of CDRs and all deadlines in the backup are measured on its cluster clock.
    let clock_file = holdline_storage::ClockFile::new(data_dir.path());
    let saved = holdline_storage::SavedClock { reading: header.metadata.at, skew_ms: 0 };
    clock_file.write(saved).map_err(|error| failed(&error))?;
    let restore = Restore {
        configs,
        auth_tokens,
        tenants,
        tenant_chunks,
        engine,
        snapshots: &snapshots,
        group: GROUP,
        cluster: ClusterId(getrandom::u64().map_err(|error| failed(&error))?),
        members,
        is_copy: is_copy(header, config),
        at: header.metadata.at,
        now: Clock::start().utc(),
        trust_clock,
        cdrs: header.cdrs,
        later: later.clone().ok(),
    };
    Ok((restore.run().map_err(|error| failed(&error))?, later.err()))
}

const GROUP: GroupId = GroupId(0);
const MANIFESTS_PER_PAGE: usize = 1_000;

#[cfg(test)]
mod tests {
    use holdline_model::program::Dialect;
    use holdline_model::recording::{
        ActiveRecording, Place, RecordingId, RecordingSettings, RecordingSource, Run, Subject,
    };
    use holdline_model::{CallId, Millis, SlotId};
    use holdline_storage::MemoryEngine;

    use super::*;

    fn manifest(nonce: u64, cipher: &SecretCipher) -> Manifest {
        let id =
            RecordingId { subject: Subject::Call(CallId { slot: SlotId(0), nonce }), number: 1 };
        let key = cipher.encrypt_recording_key(id, 7, &[9; 32]).into();
        let settings = RecordingSettings::default();
        Manifest {
            id,
            recording: ActiveRecording::new(
                "acme".into(),
                RecordingSource::Api,
                Dialect::Json,
                settings,
                Millis(0),
            ),
            created_at: Millis(0),
            stopped_at: None,
            is_complete: false,
            runs: vec![Run { id: 7, place: Place::S3, key, from: Millis(0), length_ms: 1 }],
            failure: None,
            transcript: None,
            generation: 0,
            call: None,
            parties: Vec::new(),
        }
    }

    #[test]
    fn the_keys_of_recordings_on_every_page_are_reencrypted_durably() {
        let [old, new] = [1, 2].map(|byte| SecretCipher::new(&ClusterKey::first([byte; 32])));
        let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::default());
        let open = || StateStore::open_checkpoint(Arc::clone(&engine), GROUP).unwrap().unwrap();
        let count = 2 * MANIFESTS_PER_PAGE + 1;
        let state = open();
        let mut batch = state.batch();
        for manifest in (0..).take(count).map(|nonce| manifest(nonce, &old)) {
            batch.put_keyed(&manifest.id.key(), &manifest).unwrap();
        }
        batch.commit(b"applied").unwrap();
        reencrypt_recordings(&state, &old, &new).unwrap();
        drop(state);

        let state = open();
        let manifests = state.reader().scan_keyed::<Manifest>(&[], usize::MAX).unwrap();
        assert_eq!((manifests.len(), state.applied()), (count, Some(b"applied".to_vec())));
        for (_, Manifest { id, runs, .. }) in manifests {
            assert_eq!(new.decrypt_recording_key(id, 7, &runs[0].key), Some([9; 32]), "{id}");
        }
    }
}
