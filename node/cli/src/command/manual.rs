//! `holdline completion` and `holdline man`, both generated from the command tree.

use std::path::Path;
use std::process::ExitCode;

use clap_complete::Shell;

use crate::output::Console;
use crate::{CliError, args};

pub(crate) fn completion(shell: Shell, output: &mut Console) -> Result<ExitCode, CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut args::command(), "holdline", &mut script);
    output.document(&String::from_utf8_lossy(&script))?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn man(dir: &Path, output: &mut Console) -> Result<ExitCode, CliError> {
    // Unlike the other files that this binary writes, man pages must be world-readable.
    let before = rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let written =
        std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(args::command(), dir));
    rustix::process::umask(before);
    written.map_err(|error| std::io::Error::other(format!("{}: {error}", dir.display())))?;
    output.line(&format!(
        "man pages written; read them with: man -l {}",
        dir.join("holdline.1").display()
    ))?;
    Ok(ExitCode::SUCCESS)
}
