//! The grammar of `holdline alarm`.

use clap::{ArgGroup, Args as ClapArgs, Subcommand};

use crate::human::seconds;

#[derive(Debug, Subcommand)]
pub(crate) enum AlarmArgs {
    /// List what is wrong, and what to do about it
    List {
        /// Those that have ended instead, the last one first
        #[arg(long)]
        ended: bool,
        /// How many of those at most
        #[arg(long, requires = "ended")]
        limit: Option<usize>,
        /// Go on where a page ended
        #[arg(long, requires = "ended")]
        cursor: Option<String>,
    },
    /// Say that you see to an alarm; it lasts until its cause is gone
    Ack {
        /// The alarm's number
        id: u64,
        /// For your colleagues
        #[arg(long)]
        comment: Option<String>,
    },
    /// Notify nobody of some alarms for a time
    Silence(SilenceArgs),
    /// End a silence early
    Unsilence {
        /// The silence's number
        id: u64,
    },
}

#[derive(Debug, ClapArgs)]
#[command(group(ArgGroup::new("which").required(true).multiple(true)))]
pub(crate) struct SilenceArgs {
    /// Alarms with the kind and the subject of this one
    #[arg(group = "which", conflicts_with_all = ["kind", "subject", "all"])]
    pub(crate) id: Option<u64>,
    /// Alarms of this kind, such as trunk_down
    #[arg(long, group = "which")]
    pub(crate) kind: Option<String>,
    /// Alarms about this, such as node-2 or the name of a trunk
    #[arg(long, group = "which")]
    pub(crate) subject: Option<String>,
    /// All alarms
    #[arg(long, group = "which", conflicts_with_all = ["kind", "subject"])]
    all: bool,
    /// For how long
    #[arg(long = "for", value_name = "TIME", value_parser = seconds, default_value = "1h")]
    pub(crate) for_s: u64,
    /// For your colleagues
    #[arg(long)]
    pub(crate) comment: Option<String>,
}
