//! `holdline ban add` and `remove`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{BanExtent, BanQuery, ToCell as _};

use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum BanCommand {
    /// Ban a source address on all nodes
    ///
    /// Configured peers are never banned.
    Add {
        /// IP address or CIDR prefix, such as 192.0.2.0/24
        cidr: String,
        /// Duration of the ban
        #[arg(long = "for", value_name = "DURATION", default_value = "1h")]
        #[arg(value_parser = human::seconds)]
        duration_s: u64,
        /// Also block messages of active calls, and emergency calls
        #[arg(long)]
        all: bool,
    },
    /// Lift a ban on all nodes
    Remove {
        /// IP address or CIDR prefix, as shown by `ban list`
        cidr: String,
    },
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &BanCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        BanCommand::Add { cidr, duration_s, all } => {
            let scope = if *all { BanExtent::All } else { BanExtent::New };
            let request = api::add_ban(cidr, &BanQuery { duration_s: Some(*duration_s), scope });
            let Some(ban) = target.fetch(request, output)? else { return Ok(()) };
            let cidr = ban.cidr;
            let until = ban.until.to_cell();
            let calls = if *all { "are blocked too" } else { "are not affected" };
            Ok(output.line(&format!("{cidr} is banned until {until} UTC; active calls {calls}"))?)
        }
        BanCommand::Remove { cidr } => {
            target.perform(api::remove_ban(cidr), &format!("ban of {cidr} lifted"), output)
        }
    }
}
