//! `holdline config`: validates configuration files and manages the cluster configuration.

use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    Client, ClientError, ConfigBody, ConfigChangedView, ConfigDiffView, ConfigQuery, ConfigView,
    ConfirmQuery, DiffQuery, Request, ToCell as _,
};

use super::config_import;
use super::rollout::{self, Change, RolloutArgs};
use crate::clusters::ClustersArgs;
use crate::error::CliError;
use crate::human;
use crate::local::config_file;
use crate::local::overlays::{self, ConfigFiles, MergedConfig};
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate a node or cluster configuration file
    ///
    /// Needs no cluster. Exits with code 2 if the file is invalid.
    Validate {
        /// Node or cluster configuration file. Omit it to validate the node settings in the
        /// environment alone
        file: Option<PathBuf>,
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
    ///
    /// With --clusters, each cluster gets the file merged with its overlay: cluster.toml with
    /// cluster.eu.toml for the context eu.
    Plan {
        /// Cluster configuration file, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        selection: ClustersArgs,
    },
    /// Apply a file as the new cluster configuration
    ///
    /// The change takes effect on all nodes, starting with the next call. With --clusters, each
    /// cluster gets the file merged with its overlay, as in `config plan`. The clusters are changed
    /// one after the other, until one fails or has a new problem.
    Apply {
        /// Cluster configuration file, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        options: ApplyArgs,
        #[command(flatten)]
        rollout: RolloutArgs,
    },
    /// Import dispatcher and address lists from Kamailio or OpenSIPS
    ///
    /// Adds a trunk for each destination, a trunk group for each set, and a trunk for each address
    /// group and tag. It adds no routes and changes nothing that exists. Whatever cannot be
    /// translated exactly is reported by line, and must be confirmed.
    Import(config_import::ImportArgs),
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
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct ApplyArgs {
    /// Fail unless this is the active version of the configuration, or of the tenant whose row
    /// is changed
    #[arg(long, value_name = "N")]
    pub(crate) if_version: Option<u64>,
    /// Comment to record in the configuration history, or in the audit log for a tenant's row
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) comment: String,
    /// Roll back automatically unless `config confirm` is run within this time, such as 5m. No
    /// other change to the configuration is accepted meanwhile. Not for a tenant's row
    #[arg(long, value_name = "DURATION", value_parser = confirm_time)]
    pub(crate) confirm: Option<u64>,
    /// Show the changes without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl ApplyArgs {
    /// `planned` is the version whose destructive effects the user has confirmed.
    pub(super) fn query(&self, yes: bool, planned: Option<u64>) -> ConfigQuery {
        let Self { if_version, comment, confirm: confirm_within_s, dry_run } = self.clone();
        let version = if_version.or(planned);
        let comment = Some(comment);
        ConfigQuery { version, dry_run, yes, replace: None, comment, confirm_within_s }
    }

    /// Makes the change fail unless `version` is still active, if the user has named no version.
    pub(super) fn based_on(&self, version: u64) -> Self {
        Self { if_version: self.if_version.or(Some(version)), ..self.clone() }
    }
}

fn confirm_time(text: &str) -> Result<u64, String> {
    let time = human::seconds(text).ok();
    time.filter(|time| (1..=86_400).contains(time))
        .ok_or_else(|| "expected a duration from 1s to 1d, such as 30s or 5m".to_owned())
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &ConfigCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        ConfigCommand::Example { cluster } => output.document(config_file::example(*cluster))?,
        ConfigCommand::Validate { file } => config_file::validate(file.as_deref(), output)?,
        ConfigCommand::Show { version } => show(target, *version, output)?,
        ConfigCommand::History => history(target, output)?,
        ConfigCommand::Diff { from, to } => diff(target, *from, *to, output)?,
        ConfigCommand::Plan { file, selection } => {
            let options = ApplyArgs { dry_run: true, ..ApplyArgs::default() };
            let rollout = RolloutArgs { selection: selection.clone(), observe: 0 };
            apply_to_selected(target, file, &options, &rollout, output)?;
        }
        ConfigCommand::Apply { file, options, rollout } => {
            apply_to_selected(target, file, options, rollout, output)?;
        }
        ConfigCommand::Import(args) => config_import::run(target, args, output)?,
        ConfigCommand::Rollback { version, options } => {
            rollback(target, *version, options, output)?
        }
        ConfigCommand::Edit { options } => edit(target, options, output)?,
        ConfigCommand::Confirm => {
            let version = current(target)?.version;
            let request = api::confirm_config(&ConfirmQuery { version });
            if target.fetch(request, output)?.is_some() {
                output.line(&format!("version {version} confirmed"))?;
            }
        }
    }
    Ok(())
}

fn current(target: &ClusterTarget) -> Result<ConfigView, CliError> {
    Ok(target.client()?.fetch(api::get_config())?)
}

fn version(target: &ClusterTarget, version: u64) -> Result<ConfigView, CliError> {
    let kept = target.client()?.fetch(api::list_config_versions())?.items;
    let found = kept.into_iter().find(|kept| kept.version == version);
    found.ok_or(CliError::UnknownConfigVersion(version))
}

fn show(target: &ClusterTarget, number: Option<u64>, output: &mut Console) -> Result<(), CliError> {
    let config = match number {
        Some(number) => version(target, number)?,
        None => current(target)?,
    };
    if target.is_json() {
        return Ok(output.line(&serde_json::json!(config).to_string())?);
    }
    if config.version == 0 {
        output.error(
            "the cluster has no configuration yet: create it with `holdline config apply FILE`",
        );
    }
    Ok(output.document(&config.text)?)
}

fn history(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(page) = target.fetch(api::list_config_versions(), output)? else { return Ok(()) };
    for (newer, version) in page.items.into_iter().enumerate() {
        let ConfigView { version, at, author, comment, confirm_by, changes, .. } = version;
        let by = if author.is_empty() { String::new() } else { format!(" by {author}") };
        let why = if comment.is_empty() { String::new() } else { format!(": {comment}") };
        let at = at.to_cell();
        output.line(&format!("version {version}, {at}{by}{why}"))?;
        if confirm_by.is_some() && newer > 0 {
            output.line("  never confirmed, and rolled back")?;
        } else if let Some(until) = confirm_by {
            output.line(&format!("  rolls back at {} UTC unless confirmed", until.to_cell()))?;
        }
        for change in changes {
            output.line(&format!("  {change}"))?;
        }
    }
    Ok(())
}

fn diff(
    target: &ClusterTarget,
    from: u64,
    to: Option<u64>,
    output: &mut Console,
) -> Result<(), CliError> {
    let request = api::diff_config(&DiffQuery { from, to });
    let Some(ConfigDiffView { changes }) = target.fetch(request, output)? else { return Ok(()) };
    Ok(changes.iter().try_for_each(|change| output.line(change))?)
}

/// The document of each cluster of a rollout.
struct Documents<'a>(BTreeMap<&'a str, MergedConfig<'a>>);

impl Change for Documents<'_> {
    type View = ConfigChangedView;

    fn send(
        &self,
        cluster: &str,
        client: &Client,
        query: &ConfigQuery,
    ) -> Result<ConfigChangedView, ClientError> {
        let merged = self.0.get(cluster).expect("every selected cluster has an overlay");
        let body = ConfigBody { text: Some(merged.text.clone()), ..ConfigBody::default() };
        client.fetch(api::set_config(query, &body)).map_err(|mut error| {
            if let ClientError::Rejected(problem) = &mut error {
                problem.detail = merged.trace_errors(&problem.detail);
            }
            error
        })
    }

    fn outcome(view: &ConfigChangedView) -> &ConfigChangedView {
        view
    }

    fn print_plan(
        view: &ConfigChangedView,
        is_dry_run: bool,
        output: &mut Console,
    ) -> Result<(), CliError> {
        print_rollout_plan(view, is_dry_run, output)
    }
}

fn apply_to_selected(
    target: &ClusterTarget,
    file: &Path,
    options: &ApplyArgs,
    args: &RolloutArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    if !args.selection.is_set() {
        overlays::reject_partial(file)?;
        return apply(target, file, options, output);
    }
    let clusters = args.selection.select(target)?;
    let files = ConfigFiles::read(file, &clusters)?;
    overlays::check_unused(file, args.selection.is_all(), output)?;
    let documents = Documents(files.merge()?);
    let observe = Duration::from_secs(args.observe);
    rollout::run(target, &clusters, &documents, &options.query(false, None), observe, output)
}

fn apply(
    target: &ClusterTarget,
    file: &Path,
    options: &ApplyArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let text = config_file::read(file)?;
    config_file::reject_node_file(&text)?;
    send(target, &ConfigBody { text: Some(text), ..ConfigBody::default() }, options, output)
}

fn rollback(
    target: &ClusterTarget,
    version: Option<u64>,
    options: &ApplyArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let active = current(target)?.version;
    let version = version.or((active > 1).then(|| active - 1)).ok_or(CliError::NoEarlierVersion)?;
    let body = ConfigBody { rollback_to: Some(version), ..ConfigBody::default() };
    send(target, &body, &options.based_on(active), output)
}

pub(super) fn send(
    target: &ClusterTarget,
    body: &ConfigBody,
    options: &ApplyArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    change(target, options, output, |query| api::set_config(query, body))
}

/// Sends a configuration change, has its destructive effects confirmed, and prints the outcome.
pub(super) fn change(
    target: &ClusterTarget,
    options: &ApplyArgs,
    output: &mut Console,
    request: impl Fn(&ConfigQuery) -> Request<ConfigChangedView>,
) -> Result<(), CliError> {
    let request = |yes, version| request(&options.query(yes, version));
    let response = target.send_confirmed(&target.client()?, output, request)?;
    let Some(changed) = target.view(&response, output)? else { return Ok(()) };
    print_change(changed, options.dry_run, output)
}

/// Prints a cluster's plan. A change that is about to be made has no outcome yet.
pub(super) fn print_rollout_plan(
    planned: &ConfigChangedView,
    is_dry_run: bool,
    output: &mut Console,
) -> Result<(), CliError> {
    if is_dry_run || planned.changes.is_empty() {
        return print_change(planned.clone(), true, output);
    }
    print_impact(planned, true, output)
}

/// Prints the plan of a configuration change, and the calls that it would have rerouted.
fn print_impact(
    changed: &ConfigChangedView,
    is_dry_run: bool,
    output: &mut Console,
) -> Result<(), CliError> {
    print_plan(&changed.warnings, &changed.changes, &changed.effects, is_dry_run, output)?;
    if let Some(hour) = changed.rerouted.as_ref().filter(|_| !changed.changes.is_empty()) {
        let sampled = if hour.sampled { " sampled" } else { "" };
        output.line(&format!(
            "{} of {}{sampled} calls in the last hour would have been routed differently",
            hour.changed, hour.calls
        ))?;
        for moved in &hour.moves {
            output.line(&format!("  {} → {}: {}", moved.from, moved.to, moved.calls))?;
        }
    }
    Ok(())
}

/// Prints the plan and the outcome of a configuration change.
pub(super) fn print_change(
    changed: ConfigChangedView,
    is_dry_run: bool,
    output: &mut Console,
) -> Result<(), CliError> {
    print_impact(&changed, is_dry_run, output)?;
    let version = changed.version;
    output.line(&match (&changed.tenant, is_dry_run, changed.changes.is_empty()) {
        (Some(tenant), _, true) => format!("no changes to tenant {tenant}"),
        (Some(tenant), true, false) => {
            format!("dry run, nothing was changed; tenant {tenant} is at version {version}")
        }
        (Some(tenant), false, false) => format!("the change to tenant {tenant} is active"),
        (None, true, true) => format!("no changes; version {version} is active"),
        (None, true, false) => format!("dry run, nothing was changed; version {version} is active"),
        (None, false, _) => format!("version {version} is active"),
    })?;
    warn_of_nodes_behind(&changed.nodes_behind, output);
    if let Some(until) = changed.confirm_by {
        output.line(&format!(
            "it will be rolled back at {} UTC unless you run: holdline config confirm",
            until.to_cell()
        ))?;
    }
    Ok(())
}

pub(super) fn print_plan(
    warnings: &[String],
    changes: &[String],
    effects: &[String],
    is_dry_run: bool,
    output: &mut Console,
) -> std::io::Result<()> {
    for warning in warnings {
        output.error(&format!("warning: {warning}"));
    }
    changes.iter().try_for_each(|change| output.line(change))?;
    let state = if is_dry_run { "needs confirmation" } else { "confirmed" };
    effects.iter().try_for_each(|effect| output.line(&format!("{state}: {effect}")))
}

pub(super) fn warn_of_nodes_behind(nodes: &[u64], output: &mut Console) {
    for node in nodes {
        output.error(&format!(
            "warning: node {node} has not confirmed the new version; it will apply it when it has caught up"
        ));
    }
}

/// Opens the configuration in an editor, in a private temporary directory. The result is applied
/// only if the active version has not changed in the meantime.
fn edit(target: &ClusterTarget, options: &ApplyArgs, output: &mut Console) -> Result<(), CliError> {
    let ConfigView { version, text, .. } = current(target)?;
    let dir = std::env::temp_dir().join(format!("holdline-config-{}", std::process::id()));
    std::fs::DirBuilder::new().mode(0o700).create(&dir).map_err(|error| file(&dir, error))?;
    let path = dir.join("cluster.toml");
    let options = options.based_on(version);
    let done = match edit_file(&path, &text) {
        Ok(edited) if edited != text => {
            if let Err(error) = apply(target, &path, &options, output) {
                output.error(&format!("your edits are saved in {}", path.display()));
                return Err(error);
            }
            Ok(())
        }
        Ok(_) => Ok(output.line(&format!("no changes; version {version} is active"))?),
        Err(error) => Err(error),
    };
    // If this fails, the system's cleanup of temporary files removes the directory.
    let _removed = std::fs::remove_dir_all(&dir);
    done
}

fn edit_file(path: &Path, text: &str) -> Result<String, CliError> {
    std::fs::write(path, text).map_err(|error| file(path, error))?;
    let editor = ["VISUAL", "EDITOR"].iter().find_map(|name| std::env::var(name).ok());
    let editor = editor.unwrap_or_else(|| "vi".to_owned());
    // Like git, run the editor through the shell, so that the variable may include options.
    let status = Command::new("sh")
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(path)
        .status()
        .map_err(|error| file(path, error))?;
    if !status.success() {
        return Err(CliError::Editor(editor));
    }
    config_file::read(path)
}

fn file(path: &Path, error: std::io::Error) -> CliError {
    CliError::File { path: path.to_owned(), error }
}
