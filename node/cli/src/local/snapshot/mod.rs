//! `holdline snapshot save`, `inspect`, `restore` and `load-cdrs`. A backup is one encrypted file.
//!
//! The node streams its state over the admin API, and the client encrypts it. The backup key
//! therefore exists only on the host that makes backups.

mod entry_counter;
mod load;
mod offline;
mod replaced;
mod restore;
mod save;
mod source;

use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdline_api::time;
use holdline_storage::backup::{
    BackupContents, BackupError, BackupHeader, FrameReader, verify_backup,
};
use holdline_storage::encryption::EncryptionKey;

use crate::error::{CDRS_MISSING, CliError, FAILED, USAGE};
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save an encrypted backup of the running cluster
    ///
    /// Every backup has the whole state. By default it also has all CDRs.
    Save(save::SaveArgs),
    /// Show a backup's metadata and verify it
    ///
    /// Without the key, only the checksums are verified.
    Inspect {
        /// Backup file
        file: PathBuf,
        #[command(flatten)]
        key: KeyArgs,
    },
    /// Create a node's data directory from a backup
    ///
    /// Run this on one node of the new cluster. Then start all nodes, the others with empty data
    /// directories, and run `holdline cluster init` against the restored node. Only the state is
    /// restored, so use the newest backup. `holdline snapshot load-cdrs` adds the CDRs later.
    Restore {
        /// Backup file
        file: PathBuf,
        /// Node configuration file. Omit it if the settings are in the environment
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        #[command(flatten)]
        key: KeyArgs,
        /// Cluster key of the backed-up cluster, if the new cluster has a different key. Needed to
        /// decrypt trunk passwords
        #[arg(long, value_name = "FILE")]
        old_cluster_key_file: Option<PathBuf>,
        /// Restore without the old cluster key. Trunk passwords must then be set again
        #[arg(long, conflicts_with = "old_cluster_key_file")]
        without_secrets: bool,
        /// Restore a backup that is dated in the future, because this host's clock is correct
        #[arg(long)]
        trust_clock: bool,
    },
    /// Load the CDRs that a cluster lacks after a restore or a loss, while it serves calls
    ///
    /// Name the last full backup and all later ones, in any order, or a quarantined store. If the
    /// command is interrupted, run it again: it loads only what is still missing.
    LoadCdrs {
        /// Backup files, quarantined stores, or the data directories of stopped nodes
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// For a directory, the configuration file of the node that wrote it, which names its keys. Omit
        /// it if the settings are in the environment
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        #[command(flatten)]
        key: KeyArgs,
    },
}

/// The source of the backup encryption key.
#[derive(Clone, clap::Args)]
pub(crate) struct KeyArgs {
    /// File that contains the backup key: 32 bytes in hex or base64. Alternatively, set
    /// HOLDLINE_BACKUP_KEY
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The backup key, read from the environment
    #[arg(long = "backup-key", env = "HOLDLINE_BACKUP_KEY", hide = true, hide_env_values = true)]
    key: Option<String>,
}

impl std::fmt::Debug for KeyArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyArgs").field("key_file", &self.key_file).finish_non_exhaustive()
    }
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &SnapshotCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        SnapshotCommand::Save(args) => save::run(target, args, output)?,
        SnapshotCommand::LoadCdrs { files, config, key } => {
            load::run(target, files, config.as_deref(), key, output)?;
        }
        SnapshotCommand::Inspect { file, key } => inspect(file, key, output)?,
        SnapshotCommand::Restore {
            file,
            config,
            key,
            old_cluster_key_file,
            without_secrets,
            trust_clock,
        } => {
            let secrets =
                restore::SavedSecrets::new(old_cluster_key_file.as_deref(), *without_secrets)?;
            restore::run(file, config.as_deref(), key, &secrets, *trust_clock, output)?;
        }
    }
    Ok(())
}

/// A failure to save, read or restore a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupCommandError {
    #[error(
        "a backup key is required: use --key-file FILE or set HOLDLINE_BACKUP_KEY (generate \
         one with: openssl rand -hex 32)"
    )]
    NoKey,
    /// The key is unreadable or malformed.
    #[error("cannot use the backup key {from}: {cause}")]
    Key {
        /// The file or environment variable.
        from: String,
        cause: String,
    },
    #[error("{} already exists; choose another file name", .0.display())]
    Exists(PathBuf),
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    /// The stream or file is not a complete, valid backup.
    #[error("{from}: {cause}")]
    Backup {
        /// The file, or the node's response.
        from: String,
        cause: BackupError,
    },
    /// The backup is valid, but lacks these ranges of CDRs.
    #[error(
        "the backup lacks CDRs {0}, which had not reached the node yet: it can be restored, but \
         keep the earlier backups"
    )]
    Incomplete(String),
    /// The data directory cannot be created.
    #[error("{0}")]
    DataDir(#[from] holdline_storage::DataDirError),
    /// The command was rejected before it changed anything.
    #[error("{0}; nothing was changed")]
    Unsuitable(String),
    /// The state cannot be installed in the data directory.
    #[error("{0}; the data directory is incomplete, so run the restore again")]
    Restore(String),
}

impl From<BackupCommandError> for CliError {
    fn from(error: BackupCommandError) -> Self {
        use BackupCommandError::{Exists, Incomplete, Key, NoKey};
        let exit_code = if matches!(error, NoKey | Key { .. } | Exists(_)) {
            USAGE
        } else if matches!(error, Incomplete(_)) {
            CDRS_MISSING
        } else {
            FAILED
        };
        Self::Command { exit_code, error: error.into() }
    }
}

fn inspect(file: &Path, key: &KeyArgs, output: &mut Console) -> Result<(), CliError> {
    let key = optional_key(key)?;
    let mut reader = open(file)?;
    if key.is_some() {
        reader.unlock(key.as_ref()).map_err(|cause| invalid(file, cause))?;
    }
    let header = reader.header().clone();
    let contents = verify_backup(&mut reader).map_err(|cause| invalid(file, cause))?;
    for (label, value) in fields(&header, &contents) {
        output.line(&format!("{label:<10} {value}"))?;
    }
    for (table, count) in &contents.tables {
        output.line(&format!("{:<10} {count}", table.as_str()))?;
    }
    for (label, ranges) in [("lost", &header.lost), ("missing", &header.missing)] {
        for range in ranges {
            output.line(&format!("{label:<10} CDRs {range}"))?;
        }
    }
    if contents.tables.is_empty() {
        output.line("checksums verified; provide the key to verify the records too")?;
    }
    Ok(check_complete(&header)?)
}

/// Fails if the backup lacks CDRs that still exist elsewhere, so that it cannot replace earlier ones.
fn check_complete(header: &BackupHeader) -> Result<(), BackupCommandError> {
    if header.missing.is_empty() {
        return Ok(());
    }
    let ranges: Vec<String> = header.missing.iter().map(ToString::to_string).collect();
    Err(BackupCommandError::Incomplete(ranges.join(" and ")))
}

fn fields(header: &BackupHeader, contents: &BackupContents) -> Vec<(&'static str, String)> {
    let fields = &header.metadata;
    let encryption = header
        .encryption
        .map_or("no".to_owned(), |encryption| format!("with key {}", encryption.key));
    vec![
        ("cluster", fields.cluster.clone()),
        ("cluster id", header.cluster.to_string()),
        ("format", header.format.to_string()),
        ("log index", fields.applied_index.to_string()),
        ("taken at", time::format(fields.at.utc()).to_string()),
        ("taken by", format!("node {}, holdline {}", fields.node, fields.version)),
        ("covers", covered(header)),
        ("encrypted", encryption),
        ("bytes", contents.bytes.to_string()),
    ]
}

/// Describes the kind of a backup, and the range of its CDRs.
fn covered(header: &BackupHeader) -> String {
    match header.history {
        None => "the state, without CDRs".to_owned(),
        Some(range) if range.from >= range.to => "the state; there were no CDRs to save".to_owned(),
        Some(range) if !header.missing.is_empty() => {
            format!("the state and only some of the CDRs {range} (incomplete)")
        }
        Some(range) if range == header.cdrs => format!("the state and CDRs {range} (full)"),
        Some(range) => format!("the state and CDRs {range} (incremental)"),
    }
}

/// Opens a backup for reading with its key.
fn unlocked(file: &Path, key: &EncryptionKey) -> Result<FrameReader<BufReader<File>>, CliError> {
    let mut reader = open(file)?;
    reader.unlock(Some(key)).map_err(|cause| invalid(file, cause))?;
    Ok(reader)
}

fn open(file: &Path) -> Result<FrameReader<BufReader<File>>, CliError> {
    let opened = File::open(file);
    let opened =
        opened.map_err(|cause| BackupCommandError::File { path: file.to_owned(), cause })?;
    let reader = FrameReader::begin(BufReader::with_capacity(1 << 20, opened));
    reader.map_err(|cause| invalid(file, cause).into())
}

fn invalid(file: &Path, cause: BackupError) -> BackupCommandError {
    BackupCommandError::Backup { from: file.display().to_string(), cause }
}

fn required_key(key: &KeyArgs) -> Result<EncryptionKey, CliError> {
    optional_key(key)?.ok_or_else(|| BackupCommandError::NoKey.into())
}

/// Reads the key from `--key-file` or the environment, if either is set.
fn optional_key(args: &KeyArgs) -> Result<Option<EncryptionKey>, CliError> {
    let (from, text) = match (&args.key_file, &args.key) {
        (Some(file), _) => {
            let text = holdline_config::read_secret(file);
            let from = file.display().to_string();
            let text =
                text.map_err(|cause| BackupCommandError::Key { from: from.clone(), cause })?;
            (from, text)
        }
        (None, Some(key)) => ("in HOLDLINE_BACKUP_KEY".to_owned(), key.clone()),
        (None, None) => return Ok(None),
    };
    let key = text.parse::<EncryptionKey>();
    let invalid = |cause: holdline_storage::encryption::BadKey| {
        let cause = cause.to_string();
        BackupCommandError::Key { from, cause }
    };
    Ok(Some(key.map_err(invalid)?))
}
