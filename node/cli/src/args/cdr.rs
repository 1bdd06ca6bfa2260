//! Arguments of `holdline cdr` and `holdline snapshot`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand, ValueEnum};
use holdline_model::Millis;

use super::{PageArgs, PeriodArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum CdrCommand {
    /// List CDRs, oldest first
    ///
    /// The time options select calls by their end time. Exits with code 6 if the page skips lost
    /// records.
    List(CdrListArgs),
    /// Export CDRs in commit order, one per line
    ///
    /// The time options select calls by their end time. Exits with code 6 if records were purged or
    /// lost before they could be exported.
    Export(CdrExportArgs),
    /// Show or set the retention period of CDRs
    Retention {
        #[command(subcommand)]
        command: RetentionCommand,
    },
    /// Delete old CDRs that every sink has consumed
    Purge {
        /// Delete the CDRs of calls that ended before this time
        #[arg(long, value_name = "TIME", value_parser = crate::human::instant)]
        before: Millis,
        /// Also delete CDRs that a sink has not consumed yet
        #[arg(long)]
        force: bool,
        /// Count the CDRs without deleting them
        #[arg(long)]
        dry_run: bool,
    },
    /// Accept the loss of the CDRs that no member has, and clear the alarm `cdrs_lost`
    ///
    /// Lists and exports still name the lost ranges until the retention period has passed them.
    AcceptLoss,
    /// Manage sinks: the cursors of CDR consumers, such as a billing system
    Sink {
        #[command(subcommand)]
        command: SinkCommand,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save an encrypted backup of the running cluster
    Save {
        /// Backup file to create, or - for standard output
        file: PathBuf,
        #[command(flatten)]
        key: KeyArgs,
    },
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
    /// directories, and run `holdline cluster init` against the restored node.
    Restore {
        /// Backup file
        file: PathBuf,
        /// Node configuration file
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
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
}

/// The source of the backup encryption key.
#[derive(Clone, ClapArgs)]
pub(crate) struct KeyArgs {
    /// File that contains the backup key: 32 bytes in hex or base64. Alternatively, set
    /// HOLDLINE_BACKUP_KEY
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// The backup key, read from the environment
    #[arg(long = "backup-key", env = "HOLDLINE_BACKUP_KEY", hide = true, hide_env_values = true)]
    pub(crate) key: Option<String>,
}

impl std::fmt::Debug for KeyArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyArgs").field("key_file", &self.key_file).finish_non_exhaustive()
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum RetentionCommand {
    /// Show the retention period, and which sink delays purging
    Show,
    /// Resume purging expired CDRs, which a restore pauses
    Resume,
    /// Set the retention period of CDRs. Shortening it requires confirmation
    ///
    /// A shorter period takes effect after 24 hours. Use `cdr purge` to free space now.
    Set {
        /// Retention period, such as 90d or 36h, or `forever`
        period: String,
        #[command(flatten)]
        options: super::ApplyArgs,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SinkCommand {
    /// Show a sink's cursor
    Show {
        /// Sink name
        name: String,
    },
    /// Move a sink's cursor, marking a CDR and all earlier ones as consumed
    Commit {
        /// Sink name
        name: String,
        /// ID of the last consumed CDR
        id: String,
    },
    /// Remove a sink, so that it no longer delays the purging of CDRs
    Remove {
        /// Sink name
        name: String,
    },
}

/// Parses a duration of at least one minute into seconds. `forever` is 0.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
    if text == "forever" {
        return Ok(0);
    }
    let found = crate::human::seconds(text).ok().filter(|seconds| *seconds >= 60);
    found.ok_or_else(|| {
        "expected a duration of at least 1m, such as 36h or 90d, or \"forever\"".to_owned()
    })
}

#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct CdrExportArgs {
    /// Export format
    #[arg(long, value_enum, default_value_t = ExportFormat::Jsonl)]
    pub(crate) format: ExportFormat,
    /// Resume after the CDR with this ID
    #[arg(long, value_name = "ID")]
    pub(crate) after: Option<String>,
    /// Resume at this sink's cursor, and advance the cursor as CDRs are written
    #[arg(long, value_name = "NAME", conflicts_with = "after")]
    pub(crate) sink: Option<String>,
    /// Keep exporting new CDRs until Ctrl-C
    #[arg(short, long)]
    pub(crate) follow: bool,
    #[command(flatten)]
    pub(crate) filter: CdrFilterArgs,
}

/// Filters shared by `cdr list` and `cdr export`.
#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct CdrFilterArgs {
    #[command(flatten)]
    period: PeriodArgs,
    /// Only calls of this tenant
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<String>,
    /// Only calls from this number. A trailing * matches a prefix
    #[arg(long, value_name = "NUMBER")]
    pub(crate) caller: Option<String>,
    /// Only calls to this number. A trailing * matches a prefix
    #[arg(long, value_name = "NUMBER")]
    pub(crate) callee: Option<String>,
}

impl CdrFilterArgs {
    /// Returns the filters as API query parameters.
    pub(crate) fn query(&self) -> [(&'static str, Option<String>); 5] {
        let [from, to] = self.period.query();
        [
            from,
            to,
            ("tenant", self.tenant.clone()),
            ("caller", self.caller.clone()),
            ("callee", self.callee.clone()),
        ]
    }
}

/// The file format of a CDR export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExportFormat {
    /// One JSON object per line
    Jsonl,
    /// CSV, with a header line unless the export is resumed
    Csv,
}

impl ExportFormat {
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Jsonl => "jsonl",
            Self::Csv => "csv",
        }
    }
}

#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct CdrListArgs {
    #[command(flatten)]
    pub(crate) filter: CdrFilterArgs,
    /// Only the call with this SIP Call-ID on either leg
    #[arg(long)]
    pub(crate) call_id: Option<String>,
    /// List the newest first
    #[arg(long)]
    pub(crate) reverse: bool,
    /// Only calls from or to this number, newest first. A trailing * matches a prefix
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["caller", "callee"])]
    pub(crate) number: Option<String>,
    #[command(flatten)]
    pub(crate) page: PageArgs,
}
