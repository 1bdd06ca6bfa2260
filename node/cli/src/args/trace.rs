//! Arguments of `holdline call trace`.

use std::path::PathBuf;

use clap::Args as ClapArgs;

#[derive(Debug, ClapArgs)]
pub(crate) struct TraceArgs {
    /// Call ID, phone number, or SIP Call-ID of either leg. The newest matching call is shown. If
    /// omitted, recent traces are listed
    pub(crate) call: Option<String>,
    /// Only failed calls
    #[arg(long)]
    pub(crate) failed: bool,
    /// Follow the call until it ends. If the number has no active call, wait for the next one
    #[arg(long, short, requires = "call")]
    pub(crate) follow: bool,
    /// Print the full SIP messages
    #[arg(long, requires = "call")]
    pub(crate) messages: bool,
    /// Also write the messages to a pcapng file for Wireshark or sngrep
    #[arg(long, value_name = "FILE", requires = "call")]
    pub(crate) pcap: Option<PathBuf>,
}
