//! `holdline call trace`.

use std::path::PathBuf;

use clap::Args as ClapArgs;

#[derive(Debug, ClapArgs)]
pub(crate) struct TraceArgs {
    /// A call's id, a number, or a Call-ID of either leg; of several calls the newest. Without it: list traces
    pub(crate) call: Option<String>,
    /// Only among calls that failed
    #[arg(long)]
    pub(crate) failed: bool,
    /// Go on until the call ends; if a number has no call up, wait for its next one
    #[arg(long, short, requires = "call")]
    pub(crate) follow: bool,
    /// Print each message whole
    #[arg(long, requires = "call")]
    pub(crate) messages: bool,
    /// Also write it as pcapng, for Wireshark and sngrep
    #[arg(long, value_name = "FILE", requires = "call")]
    pub(crate) pcap: Option<PathBuf>,
}
