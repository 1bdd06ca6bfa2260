//! Arguments of `holdline alarm`.

use clap::{ArgGroup, Args as ClapArgs, Subcommand};

use super::PageArgs;
use crate::human::seconds;

#[derive(Debug, Subcommand)]
pub(crate) enum AlarmCommand {
    /// List active alarms and silences
    List,
    /// List resolved alarms, newest first
    History(PageArgs),
    /// Acknowledge an alarm. It stays active until its cause is resolved
    Ack {
        /// Alarm ID
        id: u64,
        /// Comment for other operators
        #[arg(long, value_name = "TEXT")]
        comment: Option<String>,
    },
    /// Suppress notifications for matching alarms
    Silence(SilenceArgs),
    /// End a silence early
    Unsilence {
        /// Silence ID
        id: u64,
    },
}

#[derive(Debug, ClapArgs)]
#[command(group(ArgGroup::new("matcher").required(true).multiple(true)))]
pub(crate) struct SilenceArgs {
    /// Silence alarms with the same kind and subject as the alarm with this ID
    #[arg(group = "matcher", conflicts_with_all = ["kind", "subject", "all"])]
    pub(crate) id: Option<u64>,
    /// Silence alarms of this kind, such as trunk_down
    #[arg(long, group = "matcher")]
    pub(crate) kind: Option<String>,
    /// Silence alarms with this subject, such as node-2 or a trunk name
    #[arg(long, group = "matcher")]
    pub(crate) subject: Option<String>,
    /// Silence all alarms
    #[arg(long, group = "matcher", conflicts_with_all = ["kind", "subject"])]
    all: bool,
    /// Duration of the silence
    #[arg(long = "for", value_name = "DURATION", value_parser = seconds, default_value = "1h")]
    pub(crate) duration_s: u64,
    /// Comment for other operators
    #[arg(long, value_name = "TEXT")]
    pub(crate) comment: Option<String>,
}
