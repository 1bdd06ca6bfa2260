//! Runs external commands.

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::Context as _;
use holdline_cluster_tests::cluster::Cluster;

/// A command failed.
#[derive(Debug, thiserror::Error)]
#[error("`{line}`: {detail}")]
pub struct CommandError {
    line: String,
    detail: String,
}

/// Runs a command line, split at whitespace, and returns its standard output.
///
/// # Errors
/// Fails if the command cannot be started or exits with an error.
pub fn run(line: &str) -> Result<String, CommandError> {
    run_with(line, "")
}

/// Like [`run`], with `input` as standard input.
///
/// # Errors
/// As for [`run`].
pub(super) fn run_with(line: &str, input: &str) -> Result<String, CommandError> {
    let failed = |detail: String| CommandError { line: line.to_owned(), detail };
    let mut words = line.split_whitespace();
    let executable = words.next().unwrap_or_default();
    let mut child = Command::new(executable)
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| failed(error.to_string()))?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the command does not read its input, its exit status shows whether that is an error.
        let _read = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output().map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}

/// Returns whether an executable is on `PATH` or in an `sbin` directory.
#[must_use]
pub fn has(executable: &str) -> bool {
    let dirs = std::env::var_os("PATH").unwrap_or_default();
    let sbin = ["/usr/sbin", "/sbin"].map(std::path::PathBuf::from);
    std::env::split_paths(&dirs).chain(sbin).any(|dir| dir.join(executable).is_file())
}

/// Writes a file into the cluster's directory, and returns its path.
pub(crate) fn write_file(cluster: &Cluster, name: &str, text: &str) -> anyhow::Result<String> {
    let path = cluster.dir().join(name).display().to_string();
    std::fs::write(&path, text).with_context(|| path.clone())?;
    Ok(path)
}

/// Runs a command of the CLI.
pub(crate) fn operate(cluster: &Cluster, args: &[&str]) -> anyhow::Result<()> {
    let output = cluster.operator(args).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "holdline {}: {errors}", args.join(" "));
    Ok(())
}
