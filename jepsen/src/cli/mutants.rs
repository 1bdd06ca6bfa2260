//! `jepsen mutants`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use comfy_table::Table;
use holdline_cluster_tests::cluster::built_binary;
use jepsen::mutant::{ALL, Mutant};
use serde_json::Value;

use super::run::out_dir;

#[derive(Debug, clap::Args)]
pub(super) struct MutantsArgs {
    /// Run only these mutants (comma-separated).
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Do not run these mutants (comma-separated).
    #[arg(long, value_delimiter = ',')]
    except: Vec<String>,
    /// Random seed.
    #[arg(long, default_value_t = 5)]
    seed: u64,
    /// Skip the control runs, which repeat each run with the bug disabled.
    #[arg(long)]
    no_control: bool,
    /// Print the names of the mutants, and run none.
    #[arg(long)]
    list: bool,
}

pub(super) fn execute(args: &MutantsArgs) -> anyhow::Result<bool> {
    if args.list {
        for mutant in &ALL {
            println!("{}", mutant.name);
        }
        return Ok(true);
    }
    let own = std::env::current_exe()?;
    let switch = built_binary("holdline-mutant")?;
    for name in args.only.iter().chain(&args.except) {
        anyhow::ensure!(ALL.iter().any(|mutant| mutant.name == name), "unknown mutant \"{name}\"");
    }
    let mut table = Table::new();
    table.set_header(["mutant", "bug", "run", "expected checker", "detected by", "control run"]);
    let mut all_caught = true;
    for mutant in &ALL {
        let is_in = |names: &[String]| names.iter().any(|name| name == mutant.name);
        if is_in(&args.except) || !(args.only.is_empty() || is_in(&args.only)) {
            continue;
        }
        println!("jepsen: mutant {}", mutant.name);
        let failed = run_mutant(&own, &switch, mutant, args.seed, true)?;
        let caught =
            failed.iter().any(|name| mutant.checker.split('|').any(|checker| checker == name));
        all_caught &= caught;
        let control = if args.no_control {
            "not run".to_owned()
        } else {
            let failed = run_mutant(&own, &switch, mutant, args.seed, false)?;
            all_caught &= failed.is_empty();
            if failed.is_empty() {
                "passed".to_owned()
            } else {
                format!("FAILED: {}", failed.join(", "))
            }
        };
        let found =
            if caught { failed.join(", ") } else { format!("NOT DETECTED: {}", failed.join(", ")) };
        let name = mutant.name;
        let about = mutant.about;
        let run = mutant.run;
        let checker = mutant.checker;
        println!("jepsen: mutant {name}: {found}; control run: {control}");
        table.add_row([name, about, run, checker, &found, &control]);
    }
    println!("{table}");
    Ok(all_caught)
}

/// Runs the mutant's scenario with or without the bug, and returns the names of the checkers that
/// failed, and of the kinds of harm.
fn run_mutant(
    own: &Path,
    switch: &Path,
    mutant: &Mutant,
    seed: u64,
    with: bool,
) -> anyhow::Result<Vec<String>> {
    let name = if with { mutant.name.to_owned() } else { format!("{}-control", mutant.name) };
    let dir: PathBuf = out_dir().join("mutants").join(&name);
    let mut command = Command::new(own);
    command
        .arg("run")
        .args(mutant.run.split(' '))
        .args(["--minutes", "0.1", "--seed", &seed.to_string(), "--out"])
        .arg(&dir)
        .env("HOLDLINE_BIN", switch)
        .env("HOLDLINE_MUTANT", if with { mutant.name } else { "none" });
    // The output is not shown; the history and reports are saved.
    let output = command.output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let file = text.lines().find_map(|line| line.strip_prefix("history: ")?.split(' ').next());
    let file = file.with_context(|| format!("{name} did not run: {text}"))?;
    let json = std::fs::read_to_string(Path::new(file).with_extension("json"))?;
    let json: Value = serde_json::from_str(&json)?;
    // An aborted run detects nothing.
    anyhow::ensure!(json.get("aborted") != Some(&Value::Bool(true)), "{name}: {text}");
    let results = json.get("results").and_then(Value::as_array).cloned().unwrap_or_default();
    let failed = |result: &Value| {
        let verdict = result.get("verdict")?.as_str()?;
        let checker = result.get("checker")?.as_str()?;
        match verdict {
            "invalid" => Some(checker.to_owned()),
            "unknown" => Some(format!("{checker} (undecided)")),
            _ => None,
        }
    };
    let harms = json.get("harms").and_then(Value::as_object).context("the report has no harms")?;
    Ok(results.iter().filter_map(failed).chain(harms.keys().cloned()).collect())
}
