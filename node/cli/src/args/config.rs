//! The grammar of `holdline config`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand};

use super::cdr::seconds;

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check a file, of a node or of the cluster; exit code 2 if it is refused
    #[command(alias = "check")]
    Validate {
        /// The file
        file: PathBuf,
    },
    /// Print a commented example of a node's file
    Example {
        /// Of the cluster's configuration instead
        #[arg(long)]
        cluster: bool,
    },
    /// Print the cluster's configuration; passwords are not shown, and stay when it is applied again
    Show {
        /// An older version
        #[arg(long, value_name = "N")]
        version: Option<u64>,
    },
    /// Say what a file would change, and change nothing
    Plan {
        /// The file, or - for standard input
        file: PathBuf,
    },
    /// Put a file in force, on all nodes with the next call
    Apply {
        /// The file, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        how: ApplyArgs,
    },
    /// Change the configuration in an editor ($VISUAL, $EDITOR)
    Edit {
        #[command(flatten)]
        how: ApplyArgs,
    },
    /// Keep a version that was applied with --confirm
    Confirm,
    /// List the versions, and what each has changed
    History,
    /// Say what has changed between two versions
    Diff {
        /// The older one
        from: u64,
        /// The newer one; without it the one in force
        to: Option<u64>,
    },
    /// Put an older version in force again, as a new one
    Rollback {
        /// Which; without it the one before. 0: each node goes by its own file again
        version: Option<u64>,
        #[command(flatten)]
        how: ApplyArgs,
    },
    /// Print what a node's file says that is not the node's own, as the cluster's configuration
    Import {
        /// The node's file
        file: PathBuf,
    },
}

/// How a version is put in force.
#[derive(Clone, Debug, Default, ClapArgs)]
pub(crate) struct ApplyArgs {
    /// Only if this is the version in force
    #[arg(long, value_name = "N")]
    pub(crate) if_version: Option<u64>,
    /// Why, for the history
    #[arg(long, default_value = "")]
    pub(crate) comment: String,
    /// Take it back by itself unless `holdline config confirm` is run within this time (30s, 5m, 1h)
    #[arg(long, value_name = "TIME", value_parser = confirm_time)]
    pub(crate) confirm: Option<u64>,
    /// Say what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Although it cuts you off, or removes call detail records
    #[arg(long)]
    pub(crate) force: bool,
}

fn confirm_time(text: &str) -> Result<u64, String> {
    let time = seconds(text).ok().or_else(|| text.strip_suffix('s')?.parse().ok());
    time.filter(|time| (1..=86_400).contains(time))
        .ok_or_else(|| "write 30s, 5m or 1h, a day at most".to_owned())
}

/// The things of one kind in the cluster's configuration.
#[derive(Debug, Subcommand)]
pub(crate) enum SectionCommand {
    /// List them
    List,
    /// Show the keys of one
    Show {
        /// Its name; of a route without one the prefix, any for every number
        name: String,
    },
    #[command(flatten)]
    Change(ThingCommand),
}

/// Changes of one of them.
#[derive(Debug, Subcommand)]
pub(crate) enum ThingCommand {
    /// Add one to the cluster's configuration
    Add(ThingArgs),
    /// Change some of its keys; KEY= gives one its default back
    Set(ThingArgs),
    /// Remove one that nothing leads to
    Remove {
        /// Its name; of a route without one the prefix, any for every number
        name: String,
        #[command(flatten)]
        how: ApplyArgs,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ThingArgs {
    /// Its name; of a route without one the prefix, any for every number
    pub(crate) name: String,
    /// As in `config example --cluster`: address=192.0.2.30:5060, trunks=a,b; a secret from a file or from standard
    /// input: credentials.password=@FILE, @-
    #[arg(value_name = "KEY=VALUE")]
    pub(crate) keys: Vec<String>,
    #[command(flatten)]
    pub(crate) how: ApplyArgs,
}
