//! The implementations of the commands, and their dispatch.

pub(super) mod access;
mod alarm;
mod ban;
mod ca;
mod call;
mod call_trace;
mod cdr;
mod cdr_export;
mod cdr_loss;
mod cdr_retention;
mod certificate;
mod cluster;
mod config;
mod deck;
mod doctor;
mod drain;
mod key;
mod limit;
mod limit_simulate;
mod listener;
mod manual;
mod member;
mod paged;
mod pop;
mod protection;
mod registration;
mod resource;
mod route;
pub(super) mod selftest;
pub(super) mod snapshot;
pub(super) mod stats;
pub(super) mod status;
mod support_bundle;
mod top;
mod trunk;
mod user;

use std::process::ExitCode;

use holdline_config::ConfigSection;
use holdline_server::NodeRunner;

use crate::args::{Args, CliCommand, NodeCommand};
use crate::output::Console;
use crate::{CliError, dev, node};

/// Runs a command.
pub(super) fn run(
    args: Args,
    runner: &dyn NodeRunner,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let Args { command, target } = args;
    match command {
        CliCommand::Node(node) => match node.command {
            Some(NodeCommand::Drain { id, wait }) => drain::run(&target, id, true, wait, output),
            Some(NodeCommand::Undrain { id, wait }) => drain::run(&target, id, false, wait, output),
            None => {
                let path = node.config.unwrap_or_default();
                node::run(&path, node.join.as_deref(), node.exit_with_parent, runner)
                    .map(|()| ExitCode::SUCCESS)
            }
        },
        CliCommand::Dev(dev) => dev::run(&dev, output).map(|()| ExitCode::SUCCESS),
        CliCommand::Config { command } => config::run(&target, &command, output),
        CliCommand::Route { command } => route::run(&target, &command, output),
        CliCommand::Group { command } => {
            resource::run(&target, ConfigSection::TrunkGroup, &command, output)
        }
        CliCommand::Tenant { command } => {
            resource::run(&target, ConfigSection::Tenant, &command, output)
        }
        CliCommand::Barring { command } => {
            resource::run(&target, ConfigSection::Barring, &command, output)
        }
        CliCommand::Domain { command } => {
            resource::run(&target, ConfigSection::Domain, &command, output)
        }
        CliCommand::Status(wait) => status::run(&target, wait, output),
        CliCommand::Doctor => doctor::run(&target, output),
        CliCommand::Selftest(args) => selftest::run(&target, &args, output),
        CliCommand::SupportBundle { file } => support_bundle::run(&target, &file, output),
        CliCommand::Completion { shell } => manual::completion(shell, output),
        CliCommand::Man { dir } => manual::man(&dir, output),
        CliCommand::Cluster { command } => cluster::run(&target, &command, output),
        CliCommand::Member { command } => member::run(&target, &command, output),
        CliCommand::Deck { command } => deck::run(&target, &command, output),
        CliCommand::Pop { command } => pop::run(&target, &command, output),
        CliCommand::Ca { command } => ca::run(&target, &command, output),
        CliCommand::Key { command } => key::run(&target, &command, output),
        CliCommand::Leader { command } => member::leader(&target, &command, output),
        CliCommand::Call { command } => call::run(&target, &command, output),
        CliCommand::Limit { command } => limit::run(&target, &command, output),
        CliCommand::Trunk { command } => trunk::run(&target, &command, output),
        CliCommand::Listener { .. } => listener::list(&target, output),
        CliCommand::Certificate { .. } => certificate::list(&target, output),
        CliCommand::Snapshot { command } => snapshot::run(&target, &command, output),
        CliCommand::Cdr { command } => cdr::run(&target, &command, output),
        CliCommand::User { command } => user::run(&target, &command, output),
        CliCommand::Registration { command } => registration::run(&target, &command, output),
        CliCommand::Access(command) => access::run(&target, &command, output),
        CliCommand::Alarm(command) => alarm::run(&target, &command, output),
        CliCommand::Ban { command } => ban::run(&target, &command, output),
        CliCommand::Stats(args) => stats::run(&target, &args, output),
        CliCommand::Monitor => crate::monitor::run(&target),
        CliCommand::Top(args) => top::run(&target, &args, output),
        CliCommand::Protection => protection::run(&target, output),
    }
}
