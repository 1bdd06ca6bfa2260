//! The command-line grammar. Doc comments in this module become the text of `--help`, the man pages
//! and `docs/reference/cli.md`.

pub(super) mod access;
pub(super) mod alarm;
mod cdr;
mod common;
mod config;
mod deck;
pub(super) mod examples;
mod help;
mod route;
pub(super) mod trace;
mod user;

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{ArgGroup, Args as ClapArgs, Parser, Subcommand, ValueEnum};

pub(super) use cdr::{
    CdrCommand, CdrExportArgs, CdrListArgs, ExportFormat, KeyArgs, RetentionCommand, SinkCommand,
    SnapshotCommand,
};
pub(super) use common::{PageArgs, PeriodArgs};
pub(super) use config::{ApplyArgs, ConfigCommand, ResourceArgs, ResourceCommand, SectionCommand};
pub(super) use deck::{DeckFileArgs, LookupArgs, RateDeckCommand};
pub(super) use help::command;
pub(super) use user::{PasswordArgs, RegistrationCommand, UserAddArgs, UserCommand};

use super::credentials::{self, TokenFile};
use super::repeat::WaitArgs;

/// A clustered SIP switch that keeps calls up when a node fails.
#[derive(Debug, Parser)]
#[command(name = "holdline", version)]
pub(super) struct Args {
    #[command(subcommand)]
    pub(super) command: CliCommand,
    #[command(flatten)]
    pub(super) target: ClusterTarget,
}

/// Global options: the cluster to connect to, the credentials, and the output format.
#[derive(Clone, Debug, ClapArgs)]
#[command(next_help_heading = "Global options")]
pub(super) struct ClusterTarget {
    /// Admin API URLs, comma-separated and tried in order. Defaults to the current context, or else
    /// to the nodes running on this host
    #[arg(long, env = "HOLDLINE_URL", value_delimiter = ',', global = true)]
    pub(super) url: Vec<String>,
    /// File that contains the API token. Alternatively, set HOLDLINE_TOKEN. Not needed on a node's
    /// own host
    #[arg(long, value_name = "FILE", env = "HOLDLINE_TOKEN_FILE", value_parser = credentials::read, global = true)]
    pub(super) token_file: Option<TokenFile>,
    /// Always rejected, because other users could read the token in the process list
    #[arg(long, hide = true, value_parser = credentials::reject, global = true)]
    token: Option<String>,
    #[command(flatten)]
    pub(super) trust: access::TrustArgs,
    /// Allow stale reads from the node's local state. Use this when the cluster has no quorum
    #[arg(long, global = true)]
    pub(super) stale: bool,
    /// Confirm destructive actions without a prompt. Required for them when there is no terminal
    #[arg(short, long, global = true)]
    pub(super) yes: bool,
    /// Repeat a read-only command until Ctrl-C, every 2s or at the given interval
    #[arg(long, value_name = "DURATION", value_parser = crate::human::seconds, global = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "2s")]
    pub(super) watch: Option<u64>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", global = true)]
    #[arg(value_enum, default_value_t = OutputFormat::Table)]
    pub(super) output: OutputFormat,
}

/// The output format of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum OutputFormat {
    /// Tables and text
    Table,
    /// The API's JSON response
    Json,
}

#[derive(Debug, Subcommand)]
pub(super) enum CliCommand {
    /// Show cluster health
    ///
    /// Exits with code 5 if the cluster is red. With --wait, first waits until it is green.
    Status(WaitArgs),
    /// Show a live dashboard of nodes, CPS, trunks and failures
    Monitor,
    /// List, acknowledge and silence alarms
    #[command(subcommand)]
    Alarm(alarm::AlarmCommand),
    /// Check every node and its host for common problems
    ///
    /// Exits with code 5 if a problem is found.
    Doctor,
    /// Place test calls through every node and trunk group
    ///
    /// Without --callee, only loopback calls are placed. Exits with code 5 if a call fails.
    Selftest(crate::command::selftest::SelftestArgs),
    /// List, inspect, trace and hang up calls
    Call {
        #[command(subcommand)]
        command: CallCommand,
    },
    /// List, export and purge call detail records (CDRs)
    Cdr {
        #[command(subcommand)]
        command: CdrCommand,
    },
    /// Show call statistics: ASR, NER, ACD, PDD and failure codes
    ///
    /// The time options select calls by their start time. The default period is the last hour.
    Stats(Box<crate::command::stats::StatsArgs>),
    /// Show the busiest sources, tenants, callers or destinations
    Top(TopArgs),
    /// Validate, show, change and roll back the configuration
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Manage trunks and show their state
    Trunk {
        #[command(subcommand)]
        command: TrunkCommand,
    },
    /// Manage trunk groups
    Group {
        #[command(subcommand)]
        command: SectionCommand,
    },
    /// Manage and test routes
    Route {
        #[command(subcommand)]
        command: RouteCommand,
    },
    /// Manage carrier rate decks for least-cost routing (LCR)
    Deck {
        #[command(subcommand)]
        command: RateDeckCommand,
    },
    /// Manage tenants
    Tenant {
        #[command(subcommand)]
        command: SectionCommand,
    },
    /// Manage the SIP domains in which users register
    Domain {
        #[command(subcommand)]
        command: SectionCommand,
    },
    /// Manage the users of local SIP domains
    User {
        #[command(subcommand)]
        command: UserCommand,
    },
    /// List and remove SIP registrations
    Registration {
        #[command(subcommand)]
        command: RegistrationCommand,
    },
    /// Manage rate limits and concurrent call limits
    Limit {
        #[command(subcommand)]
        command: LimitCommand,
    },
    /// Manage barring rules, which block called or calling numbers
    Barring {
        #[command(subcommand)]
        command: SectionCommand,
    },
    /// Manage bans of source addresses
    Ban {
        #[command(subcommand)]
        command: BanCommand,
    },
    /// Show a node's overload control, per-source rate limiter and ban count
    Protection,
    /// Run a development cluster on loopback addresses until Ctrl-C
    Dev(DevArgs),
    /// Run, drain or undrain a node
    Node(NodeArgs),
    /// Initialize a new cluster
    Cluster {
        #[command(subcommand)]
        command: ClusterCommand,
    },
    /// Manage cluster membership
    Member {
        #[command(subcommand)]
        command: MemberCommand,
    },
    /// Transfer Raft leadership
    Leader {
        #[command(subcommand)]
        command: LeaderCommand,
    },
    /// Show points of presence (PoPs) and the latency between them
    Pop {
        #[command(subcommand)]
        command: PopCommand,
    },
    /// Show SIP listeners
    Listener {
        #[command(subcommand)]
        command: ListenerCommand,
    },
    /// Show a node's SIP TLS certificates
    Certificate {
        #[command(subcommand)]
        command: CertificateCommand,
    },
    /// Save, inspect and restore backups
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Manage storage encryption keys and rotate the cluster key
    Key {
        #[command(subcommand)]
        command: KeyCommand,
    },
    /// Manage a certificate authority for TLS between nodes
    Ca {
        #[command(subcommand)]
        command: CaCommand,
    },
    #[command(flatten)]
    Access(access::AccessCommand),
    /// Write a diagnostic report that contains no personal data
    SupportBundle {
        /// File to write
        #[arg(default_value = "holdline-support.json")]
        file: PathBuf,
    },
    /// Print a shell completion script
    Completion {
        /// Shell to print the script for
        shell: clap_complete::Shell,
    },
    /// Write the man pages to a directory
    Man {
        /// Directory to write to
        dir: PathBuf,
    },
}

#[derive(Debug, ClapArgs)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct NodeArgs {
    /// Node configuration file
    #[arg(long, value_name = "FILE", required = true)]
    pub(super) config: Option<PathBuf>,
    /// Join an existing cluster through the node at this RPC address. Overrides cluster.members
    #[arg(long, value_name = "ADDRESS")]
    pub(super) join: Option<String>,
    /// Exit when the parent process exits
    #[arg(long, hide = true)]
    pub(super) exit_with_parent: bool,
    #[command(subcommand)]
    pub(super) command: Option<NodeCommand>,
}

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// Move a node's slots and calls to other nodes without dropping calls
    ///
    /// With --wait, waits until the node owns no slots and can be stopped.
    Drain {
        /// Node ID
        id: u64,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Return a drained node to service
    ///
    /// With --wait, waits until the node owns its slots again.
    Undrain {
        /// Node ID
        id: u64,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum MemberCommand {
    /// List members with their roles, state and replication lag
    List,
    /// Reserve a node ID for a node that will join the cluster
    Add {
        /// RPC address of the new node (its cluster.rpc)
        #[arg(value_name = "ADDRESS")]
        rpc: SocketAddr,
        /// PoP of the new node
        #[arg(long, value_name = "NAME", default_value = "default")]
        pop: String,
        /// Add a witness, which votes but owns no calls
        #[arg(long)]
        witness: bool,
    },
    /// Promote a learner to voter
    Promote {
        /// Node ID
        id: u64,
    },
    /// Move a voter's slots to other nodes and demote it to learner
    Demote {
        /// Node ID
        id: u64,
    },
    /// Remove a node permanently
    ///
    /// Its slots move to other nodes first. Its ID is never reused.
    Remove {
        /// Node ID
        id: u64,
        /// Node that inherits its preferred slots and SIP addresses
        #[arg(long, value_name = "ID")]
        successor: Option<u64>,
        /// Remove the node even if it may have the only copy of some CDRs, which are then lost
        #[arg(long)]
        force: bool,
    },
    /// Replace a member, transferring its vote, preferred slots and SIP addresses
    Replace {
        /// ID of the node to remove
        old: u64,
        /// ID of its replacement, which must have joined and caught up
        new: u64,
        /// Remove the node even if it may have the only copy of some CDRs, which are then lost
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum PopCommand {
    /// List PoPs and the round-trip times between nodes
    List,
}

#[derive(Debug, Subcommand)]
pub(super) enum CaCommand {
    /// Create the cluster's certificate authority (CA)
    ///
    /// Keep the CA key in a safe place. Do not copy it to the nodes.
    Init {
        /// Cluster name, as in cluster.name
        #[arg(long, value_name = "NAME")]
        cluster: String,
        /// Directory in which to create the CA
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
    },
    /// Issue a certificate and private key for a node
    Issue {
        /// Node ID
        id: u64,
        /// Host names and IP addresses of the node's admin API, comma-separated. Lets the
        /// certificate be used for admin.tls as well
        #[arg(long, value_delimiter = ',')]
        host: Vec<String>,
        /// Validity period in days
        #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
        days: u32,
        /// CA directory
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
    },
    /// List the issued certificates
    List {
        /// CA directory
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum KeyCommand {
    /// Create a file with a new storage encryption key
    Generate {
        /// Key file to create. It must not exist
        file: PathBuf,
    },
    /// Add a new active key to a key file, or rotate the cluster key
    Rotate {
        /// Storage encryption key file. Its older keys are kept for decryption
        #[arg(required_unless_present = "cluster", conflicts_with = "cluster")]
        file: Option<PathBuf>,
        /// Rotate the key with which nodes authenticate each other. Calls are not interrupted
        #[arg(long)]
        cluster: bool,
    },
    /// Move all but the active key from a key file to FILE.old
    Prune {
        /// Storage encryption key file
        file: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Initialize a new cluster, and wait until it is ready
    ///
    /// Run this once, against one node, after starting all members with empty data directories.
    /// After a restore, run it against the restored node. It never changes an existing cluster.
    Init {
        /// Proceed although a minority of the members is unreachable. Make sure that they hold no
        /// data
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum LeaderCommand {
    /// Transfer leadership to another voter
    Transfer {
        /// Node ID of the new leader. Defaults to the most up-to-date voter
        id: Option<u64>,
    },
}

#[derive(Clone, Debug, ClapArgs)]
pub(super) struct DevArgs {
    /// Directory for configuration, logs and data. Defaults to a temporary directory
    #[arg(long, value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(super) nodes: u8,
    /// SIP addresses to route calls to, tried in order. The port defaults to 5060
    #[arg(long, value_name = "ADDRESS", num_args = 1.., value_parser = holdline_config::sip_address, default_value = "127.0.0.1:5070")]
    pub(super) carrier: Vec<SocketAddr>,
}

#[derive(Debug, Subcommand)]
pub(super) enum CallCommand {
    /// List calls, by default the active ones
    List(CallListArgs),
    /// Show a call's legs, route and owners
    Show {
        /// Call ID, as shown by `call list`
        id: String,
    },
    /// Show a call's SIP ladder diagram and explain why it failed
    Trace(trace::TraceArgs),
    /// Hang up both legs of a call
    Hangup {
        /// Call ID, as shown by `call list`
        id: String,
    },
}

#[derive(Clone, Debug, ClapArgs)]
pub(super) struct CallListArgs {
    /// Only calls in this state: active, inviting, answered, confirmed, finished or any
    #[arg(long)]
    pub(super) state: Option<String>,
    /// Only calls with this trunk as either the inbound or the outbound trunk
    #[arg(long, value_name = "NAME")]
    pub(super) trunk: Option<String>,
    /// Only calls of this tenant
    #[arg(long, value_name = "NAME")]
    pub(super) tenant: Option<String>,
    /// Only calls from or to this number. A trailing * matches a prefix
    #[arg(long, value_name = "NUMBER")]
    pub(super) number: Option<String>,
    #[command(flatten)]
    pub(super) page: PageArgs,
}

#[derive(Debug, Subcommand)]
pub(super) enum LimitCommand {
    /// List rate limits and concurrent call limits with their current usage
    List,
    /// Print the active limits as JSON, in the format that `limit set` reads
    Show,
    /// Replace all limits in the cluster configuration with those in a file
    Set {
        /// Limits file in TOML, or in JSON if its name ends in .json
        file: PathBuf,
        #[command(flatten)]
        options: ApplyArgs,
    },
    /// Add, change or remove a concurrent call limit
    #[command(subcommand)]
    Concurrent(ResourceCommand),
    /// Refill token buckets
    Reset {
        /// Class (including its children) or per-key limit to refill. Defaults to all
        class: Option<String>,
    },
    /// Simulate limits against a traffic pattern or exported CDRs, without a cluster
    Simulate(SimulateArgs),
}

#[derive(Clone, Debug, ClapArgs)]
#[command(group(ArgGroup::new("traffic").required(true).args(["pattern", "pattern_file", "cdrs"])))]
pub(super) struct SimulateArgs {
    /// Limits file in TOML, or in JSON if its name ends in .json
    pub(super) file: PathBuf,
    /// Traffic flows, comma-separated, such as 'tenant=acme rate=100/s for=60s'
    #[arg(long, value_name = "FLOWS")]
    pub(super) pattern: Option<String>,
    /// Traffic flows as a TOML file, with one `[[flow]]` table per flow
    #[arg(long, value_name = "FILE")]
    pub(super) pattern_file: Option<PathBuf>,
    /// Replay the calls in a file written by `cdr export` (CSV or JSON Lines)
    #[arg(long, value_name = "FILE")]
    pub(super) cdrs: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(super) enum ListenerCommand {
    /// List SIP listeners and the node that currently owns each
    List,
}

#[derive(Debug, Subcommand)]
pub(super) enum CertificateCommand {
    /// List the SIP TLS certificates of the responding node and their expiry
    List,
}

#[derive(Debug, Subcommand)]
pub(super) enum TrunkCommand {
    /// List trunks with their state: up, down, recovering or disabled
    List,
    /// Show a trunk's state, resolved addresses and configuration
    Show {
        /// Trunk name
        name: String,
    },
    /// Stop routing calls to a trunk
    ///
    /// Active calls are not affected. The trunk stays disabled on all nodes, also after a restart,
    /// until it is enabled.
    Disable {
        /// Trunk name
        name: String,
    },
    /// Resume routing calls to a disabled trunk
    Enable {
        /// Trunk name
        name: String,
    },
    #[command(flatten)]
    Change(ResourceCommand),
}

#[derive(Debug, Subcommand)]
pub(super) enum RouteCommand {
    /// Show how a call would be routed, without placing it
    Test(Box<route::RouteTestArgs>),
    #[command(flatten)]
    Change(SectionCommand),
}

#[derive(Debug, Subcommand)]
pub(super) enum BanCommand {
    /// List active bans
    List,
    /// Ban a source address on all nodes
    ///
    /// Configured peers are never banned.
    Add {
        /// IP address or CIDR prefix, such as 192.0.2.0/24
        cidr: String,
        /// Duration of the ban
        #[arg(long = "for", value_name = "DURATION", default_value = "1h")]
        #[arg(value_parser = crate::human::seconds)]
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

#[derive(Clone, Debug, ClapArgs)]
pub(super) struct TopArgs {
    /// Dimension to rank: sources, tenants, callers or destinations
    #[arg(default_value = "sources")]
    pub(super) dimension: String,
    /// Maximum number of rows, 1 to 100
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(super) limit: usize,
    /// Count only the traffic of the responding node
    #[arg(long)]
    pub(super) local: bool,
}
