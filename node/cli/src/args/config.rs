//! Arguments of `holdline config` and of the commands that edit one resource.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate a node or cluster configuration file
    ///
    /// Needs no cluster. Exits with code 2 if the file is invalid.
    Validate {
        /// Node or cluster configuration file
        file: PathBuf,
    },
    /// Print a commented example of a node configuration file
    Example {
        /// Print an example of the cluster configuration instead
        #[arg(long)]
        cluster: bool,
    },
    /// Print the cluster configuration
    ///
    /// Passwords are redacted. Applying the output again leaves them unchanged.
    Show {
        /// Print this version instead of the active one
        #[arg(long, value_name = "N")]
        version: Option<u64>,
    },
    /// Show what applying a file would change
    Plan {
        /// Cluster configuration file, or - for standard input
        file: PathBuf,
    },
    /// Apply a file as the new cluster configuration
    ///
    /// The change takes effect on all nodes, starting with the next call.
    Apply {
        /// Cluster configuration file, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        options: ApplyArgs,
    },
    /// Edit the cluster configuration in $VISUAL or $EDITOR
    Edit {
        #[command(flatten)]
        options: ApplyArgs,
    },
    /// Confirm a version that was applied with --confirm, cancelling its rollback
    Confirm,
    /// List configuration versions and their changes
    History,
    /// Show the changes between two versions
    Diff {
        /// Older version
        from: u64,
        /// Newer version. Defaults to the active version
        to: Option<u64>,
    },
    /// Restore an earlier version by applying it as a new version
    Rollback {
        /// Version to restore. Defaults to the previous version
        version: Option<u64>,
        #[command(flatten)]
        options: ApplyArgs,
    },
}

/// Options shared by all commands that change the cluster configuration.
#[derive(Clone, Debug, Default, ClapArgs)]
pub(crate) struct ApplyArgs {
    /// Fail unless this is the active configuration version
    #[arg(long, value_name = "N")]
    pub(crate) if_version: Option<u64>,
    /// Comment to record in the configuration history
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) comment: String,
    /// Roll back automatically unless `config confirm` is run within this time, such as 5m. No
    /// other change is accepted meanwhile
    #[arg(long, value_name = "DURATION", value_parser = confirm_time)]
    pub(crate) confirm: Option<u64>,
    /// Show the changes without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
}

fn confirm_time(text: &str) -> Result<u64, String> {
    let time = crate::human::seconds(text).ok();
    time.filter(|time| (1..=86_400).contains(time))
        .ok_or_else(|| "expected a duration from 1s to 1d, such as 30s or 5m".to_owned())
}

/// Subcommands for one section of the cluster configuration.
#[derive(Debug, Subcommand)]
pub(crate) enum SectionCommand {
    /// List resources
    List,
    /// Show the settings of a resource
    Show {
        /// Name of the resource
        name: String,
    },
    #[command(flatten)]
    Change(ResourceCommand),
}

/// Subcommands that change one resource.
#[derive(Debug, Subcommand)]
pub(crate) enum ResourceCommand {
    /// Add a resource
    Add(ResourceArgs),
    /// Change the settings of a resource. KEY= with no value restores the default
    Set(ResourceArgs),
    /// Remove a resource, unless other configuration refers to it
    Remove {
        /// Name of the resource
        name: String,
        #[command(flatten)]
        options: ApplyArgs,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ResourceArgs {
    /// Name of the resource
    pub(crate) name: String,
    /// Settings. Separate list items with commas. To read a secret from a file use KEY=@FILE, or
    /// KEY=@- for standard input
    #[arg(value_name = "KEY=VALUE")]
    pub(crate) keys: Vec<String>,
    #[command(flatten)]
    pub(crate) options: ApplyArgs,
}
