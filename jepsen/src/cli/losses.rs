//! `jepsen losses`.

use std::path::PathBuf;

use jepsen::{history, report};

#[derive(Debug, clap::Args)]
pub(super) struct LossesArgs {
    /// History files written by `jepsen run` or `jepsen peer`.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Markdown file to write.
    #[arg(long, default_value = "target/jepsen/losses.md")]
    out: PathBuf,
}

pub(super) fn execute(args: &LossesArgs) -> anyhow::Result<bool> {
    let histories: Result<Vec<_>, _> = args.files.iter().map(|file| history::read(file)).collect();
    let histories = histories?;
    if let Some(directory) = args.out.parent() {
        std::fs::create_dir_all(directory)?;
    }
    std::fs::write(&args.out, report::losses(&histories.iter().collect::<Vec<_>>()))?;
    println!("losses: {}", args.out.display());
    Ok(true)
}
