//! `jepsen check`.

use std::path::PathBuf;

use jepsen::{checker, history, report};

#[derive(Debug, clap::Args)]
pub(super) struct CheckArgs {
    /// History file written by `jepsen run`.
    file: PathBuf,
    /// Write an HTML report to this file.
    #[arg(long)]
    html: Option<PathBuf>,
}

pub(super) fn execute(args: &CheckArgs) -> anyhow::Result<bool> {
    let history = history::read(&args.file)?;
    let results = checker::check_all(&history);
    print!("{}", report::text(&history, &results));
    if let Some(html) = &args.html {
        std::fs::write(html, report::html(&history, &results))?;
    }
    super::run::verdict(&results)
}
