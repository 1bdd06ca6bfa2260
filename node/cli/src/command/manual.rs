//! `holdline completion` and `holdline man`, both generated from the command tree.

use std::path::Path;

use clap::Command;
use clap_complete::Shell;

use crate::error::CliError;
use crate::output::Console;

pub(crate) fn completion(
    shell: Shell,
    mut tree: Command,
    output: &mut Console,
) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut tree, "holdline", &mut script);
    output.document(&String::from_utf8_lossy(&script))?;
    Ok(())
}

pub(crate) fn man(dir: &Path, tree: Command, output: &mut Console) -> Result<(), CliError> {
    // Unlike the other files that this binary writes, man pages must be world-readable.
    let before = rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(tree, dir));
    rustix::process::umask(before);
    written.map_err(|error| std::io::Error::other(format!("{}: {error}", dir.display())))?;
    output.line(&format!(
        "man pages written; read them with: man -l {}",
        dir.join("holdline.1").display()
    ))?;
    Ok(())
}
