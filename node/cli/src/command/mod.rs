//! The commands. Each module holds the arguments and the implementation of one command; this one
//! lists and dispatches them. Plain lists need no module: [`declared`] generates them. What works
//! on this host's files and processes is in [`crate::local`].
//!
//! The doc comments of arguments become the text of `--help`, the man pages and
//! `docs/reference/cli.md`.

mod access;
mod alarm;
mod ban;
mod call;
mod call_control;
mod call_trace;
mod cdr;
mod cdr_consumer;
mod cdr_export;
mod cdr_file;
mod cdr_rerate;
mod cdr_retention;
mod cdr_summary;
mod cluster;
mod conference;
mod config;
mod config_import;
mod deck;
mod declared;
mod doctor;
mod download;
mod drain;
mod events;
mod fraud;
mod healthcheck;
pub(crate) mod help;
mod key;
mod limit;
mod manual;
mod member;
mod member_prune;
mod number;
mod options;
mod pop;
mod pop_dns;
mod privacy;
mod prompt;
mod protection;
mod recording;
mod registration;
mod resource;
mod rollout;
mod route;
mod selftest;
mod settings;
mod sink;
mod stats;
mod status;
mod support_bundle;
mod tenant;
mod top;
mod trunk;
mod upgrade;
mod user;
mod webhook;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches, Parser, Subcommand};

use crate::clusters::ClustersArgs;
use crate::error::CliError;
use crate::local::{NodeRunner, ca, dev, init, node, snapshot};
use crate::output::Console;
use crate::repeat::WaitArgs;
use crate::target::ClusterTarget;

/// A clustered SIP switch that keeps calls up when a node fails.
#[derive(Debug, Parser)]
#[command(name = "holdline", version)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: AnyCommand,
    #[command(flatten)]
    pub(crate) target: ClusterTarget,
}

/// clap cannot derive this, because a noun may have both declared and written verbs.
#[derive(Debug)]
pub(crate) enum AnyCommand {
    Declared(Box<declared::DeclaredCommand>),
    Written(Box<CliCommand>),
}

impl FromArgMatches for AnyCommand {
    fn from_arg_matches(line: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(match declared::DeclaredCommand::parse(line) {
            Some(command) => Self::Declared(Box::new(command)),
            None => Self::Written(Box::new(CliCommand::from_arg_matches(line)?)),
        })
    }

    fn update_from_arg_matches(&mut self, line: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(line)?;
        Ok(())
    }
}

impl Subcommand for AnyCommand {
    fn augment_subcommands(root: clap::Command) -> clap::Command {
        declared::add_to(CliCommand::augment_subcommands(root))
    }

    fn augment_subcommands_for_update(root: clap::Command) -> clap::Command {
        Self::augment_subcommands(root)
    }

    fn has_subcommand(name: &str) -> bool {
        CliCommand::has_subcommand(name) || declared::has_noun(name)
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// Show cluster health
    ///
    /// Exits with code 5 if the cluster is red. With --wait, first waits until it is green. With
    /// --clusters, prints one line per cluster, and exits with the highest of their codes.
    Status {
        #[command(flatten)]
        wait: WaitArgs,
        #[command(flatten)]
        selection: ClustersArgs,
    },
    /// Check whether the node on this host is ready
    ///
    /// Exits with code 0 if it is, and with code 1 otherwise. Use it as the health check of a
    /// container.
    Healthcheck {
        /// Check only that the node is running, even if it has no quorum
        #[arg(long)]
        live: bool,
    },
    /// Show a live dashboard of nodes, CPS, trunks and failures
    Monitor,
    /// List, acknowledge and silence alarms
    #[command(subcommand)]
    Alarm(alarm::AlarmCommand),
    /// Check every node and its host for common problems
    ///
    /// Exits with code 5 if a problem is found. An advisory, such as one about stalls, is not a problem.
    Doctor {
        /// First compare the replicated state of all nodes, which needs the role operator
        #[arg(long)]
        compare_replicas: bool,
    },
    /// Place test calls through every node and trunk group
    ///
    /// Without --callee, only loopback calls are placed. Exits with code 5 if a call fails.
    Selftest(selftest::SelftestArgs),
    /// List, inspect, trace, place and control calls
    #[command(subcommand)]
    Call(call::CallCommand),
    /// List, download, control and delete the recordings of calls and conferences
    #[command(subcommand)]
    Recording(recording::RecordingCommand),
    /// List and control conferences and their participants
    #[command(subcommand)]
    Conference(conference::ConferenceCommand),
    /// Show the events of calls, registrations, trunks and alarms
    ///
    /// Events are stored only from the first such request on, and until an hour after the last.
    Events(events::EventsArgs),
    /// List, export and purge call detail records (CDRs)
    #[command(subcommand)]
    Cdr(cdr::CdrCommand),
    /// Manage the sinks to which the cluster pushes CDRs
    #[command(subcommand)]
    Sink(sink::SinkCommand),
    /// Manage the webhooks to which the cluster posts events, and replay dead letters
    #[command(subcommand)]
    Webhook(webhook::WebhookCommand),
    /// Show call statistics: ASR, NER, ACD, PDD and failure codes
    ///
    /// The time options select calls by their start time. The default period is the last hour.
    Stats(Box<stats::StatsArgs>),
    /// Show the busiest sources, tenants, callers or destinations
    Top(top::TopArgs),
    /// Validate, show, change and roll back the configuration
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Manage trunks and show their state
    #[command(subcommand)]
    Trunk(trunk::TrunkCommand),
    /// Manage trunk groups
    #[command(subcommand)]
    Group(resource::SectionCommand),
    /// Manage and test routes
    #[command(subcommand)]
    Route(route::RouteCommand),
    /// Manage telephone numbers (DIDs) and where their calls go
    #[command(subcommand)]
    Number(number::NumberCommand),
    /// Manage the audio files that calls play
    #[command(subcommand)]
    Prompt(prompt::PromptCommand),
    /// Manage carrier rate decks for least-cost routing (LCR)
    #[command(subcommand)]
    Deck(deck::RateDeckCommand),
    /// Manage, import and suspend tenants (customers)
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// Manage profiles, which hold the settings that many tenants share
    #[command(subcommand)]
    Profile(resource::SectionCommand),
    /// Manage the SIP domains in which users register
    #[command(subcommand)]
    Domain(resource::SectionCommand),
    /// Manage the users of local SIP domains
    #[command(subcommand)]
    User(user::UserCommand),
    /// List and remove SIP registrations
    #[command(subcommand)]
    Registration(registration::RegistrationCommand),
    /// Export or erase the data about a phone number
    #[command(subcommand)]
    Privacy(privacy::PrivacyCommand),
    /// Manage rate limits and concurrent call limits
    #[command(subcommand)]
    Limit(limit::LimitCommand),
    /// Manage barring rules, which block called or calling numbers
    #[command(subcommand)]
    Barring(resource::SectionCommand),
    /// Manage the applications to which numbers, trunks and routes hand calls
    #[command(subcommand)]
    Application(resource::SectionCommand),
    /// Manage fraud rules, and show what they have counted and suspended
    #[command(subcommand)]
    Fraud(fraud::FraudCommand),
    /// Manage bans of source addresses
    #[command(subcommand)]
    Ban(ban::BanCommand),
    /// Show a node's overload control, per-source rate limiter and ban count
    Protection,
    /// Run a development cluster on loopback addresses until Ctrl-C
    Dev(dev::DevArgs),
    /// Set up this host as the first node of a new cluster, or as a node that joins one
    ///
    /// Checks the host, creates the node's files, and prints the firewall rules and the next
    /// commands. It never overwrites files or data, and leaves nothing behind if it fails.
    Init(Box<init::InitArgs>),
    /// Upgrade or roll back the nodes one at a time, without dropping calls
    ///
    /// For each node: waits until the cluster can spare it, drains it, has it restarted with the
    /// version, and places a test call. It stops at the first failure. Repeat it to resume.
    /// A rollback is possible until you finalize the upgrade.
    Upgrade(upgrade::UpgradeArgs),
    /// Run, drain or undrain a node
    Node(NodeArgs),
    /// Initialize a new cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Manage cluster membership
    #[command(subcommand)]
    Member(member::MemberCommand),
    /// Transfer Raft leadership
    #[command(subcommand)]
    Leader(member::LeaderCommand),
    /// Show, drain or publish points of presence (PoPs)
    #[command(subcommand)]
    Pop(pop::PopCommand),
    /// Save, inspect and restore backups
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Manage storage encryption keys and rotate the cluster key
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Manage a certificate authority for TLS between nodes
    #[command(subcommand)]
    Ca(ca::CaCommand),
    #[command(flatten)]
    Access(access::AccessCommand),
    /// Write a diagnostic report that contains no personal data
    SupportBundle {
        /// File to write, which must not exist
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

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct NodeArgs {
    /// Node configuration file. Environment variables override its settings, and can replace it
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Join an existing cluster through the node at this RPC address. Overrides cluster.members
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) join: Option<String>,
    /// Exit when the parent process exits
    #[arg(long, hide = true)]
    pub(crate) exit_with_parent: bool,
    #[command(subcommand)]
    pub(crate) command: Option<NodeCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Move a node's slots and calls to other nodes without dropping calls
    ///
    /// With --wait, waits until the node owns no slots, no call uses its addresses, and it can be
    /// stopped.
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

/// Returns the command tree with its complete help text.
pub(crate) fn tree() -> clap::Command {
    help::complete(Args::command(), EXAMPLES)
}

/// Runs a command.
pub(super) fn run(
    args: Args,
    runner: &dyn NodeRunner,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    match args.command {
        AnyCommand::Declared(command) => {
            command.run(&args.target, output).map(|()| ExitCode::SUCCESS)
        }
        AnyCommand::Written(command) => run_written(*command, &args.target, runner, output),
    }
}

fn run_written(
    command: CliCommand,
    target: &ClusterTarget,
    runner: &dyn NodeRunner,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let done = match command {
        // These commands report their result in the exit code.
        CliCommand::Status { wait, selection } => {
            return status::run(target, &selection, wait, output);
        }
        CliCommand::Doctor { compare_replicas } => {
            return doctor::run(target, compare_replicas, output);
        }
        CliCommand::Selftest(args) => return selftest::run(target, &args, output),
        CliCommand::Cdr(command) => return cdr::run(target, &command, output),
        CliCommand::Stats(args) => return stats::run(target, &args, output),

        CliCommand::Node(node) => match node.command {
            Some(NodeCommand::Drain { id, wait }) => drain::run(target, &[id], true, wait, output),
            Some(NodeCommand::Undrain { id, wait }) => {
                drain::run(target, &[id], false, wait, output)
            }
            None => {
                let source = node::ConfigSource { file: node.config, join: node.join };
                return node::run(source, node.exit_with_parent, runner);
            }
        },
        CliCommand::Healthcheck { live } => healthcheck::run(target, live, output),
        CliCommand::Dev(args) => dev::run(&args, output),
        CliCommand::Group(command) => resource::run(target, resource::GROUPS, &command, output),
        CliCommand::Tenant(command) => tenant::run(target, &command, output),
        CliCommand::Profile(command) => resource::run(target, resource::PROFILES, &command, output),
        CliCommand::Application(command) => {
            resource::run(target, resource::APPLICATIONS, &command, output)
        }
        CliCommand::Barring(command) => resource::run(target, resource::BARRINGS, &command, output),
        CliCommand::Domain(command) => resource::run(target, resource::DOMAINS, &command, output),
        CliCommand::SupportBundle { file } => support_bundle::run(target, &file, output),
        CliCommand::Completion { shell } => manual::completion(shell, tree(), output),
        CliCommand::Man { dir } => manual::man(&dir, tree(), output),
        CliCommand::Leader(command) => member::leader(target, &command, output),
        CliCommand::Pop(command) => pop::run(target, &command, output),
        CliCommand::Monitor => crate::monitor::run(target),
        CliCommand::Protection => protection::run(target, output),
        CliCommand::Access(command) => access::run(target, &command, output),
        CliCommand::Alarm(command) => alarm::run(target, &command, output),
        CliCommand::Ban(command) => ban::run(target, &command, output),
        CliCommand::Ca(command) => ca::run(target, &command, output),
        CliCommand::Call(command) => call::run(target, &command, output),
        CliCommand::Cluster(command) => cluster::run(target, &command, output),
        CliCommand::Config(command) => config::run(target, &command, output),
        CliCommand::Number(command) => number::run(target, command, output),
        CliCommand::Prompt(command) => prompt::run(target, command, output),
        CliCommand::Recording(command) => recording::run(target, command, output),
        CliCommand::Conference(command) => conference::run(target, command, output),
        CliCommand::Deck(command) => deck::run(target, &command, output),
        CliCommand::Events(args) => events::run(target, &args, output),
        CliCommand::Fraud(command) => fraud::run(target, &command, output),
        CliCommand::Init(args) => init::run(target, &args, output),
        CliCommand::Key(command) => key::run(target, &command, output),
        CliCommand::Limit(command) => limit::run(target, &command, output),
        CliCommand::Member(command) => member::run(target, &command, output),
        CliCommand::Registration(command) => registration::run(target, &command, output),
        CliCommand::Privacy(command) => privacy::run(target, &command, output),
        CliCommand::Webhook(command) => webhook::run(target, &command, output),
        CliCommand::Sink(command) => sink::run(target, &command, output),
        CliCommand::Route(command) => route::run(target, &command, output),
        CliCommand::Snapshot(command) => snapshot::run(target, &command, output),
        CliCommand::Top(args) => top::run(target, &args, output),
        CliCommand::Trunk(command) => trunk::run(target, &command, output),
        CliCommand::Upgrade(args) => upgrade::run(target, &args, output),
        CliCommand::User(command) => user::run(target, &command, output),
    };
    done.map(|()| ExitCode::SUCCESS)
}

/// The examples in `--help`. Each appears in the help of its command and of the parent commands.
/// They are pairs of a description and a command line, without the leading `holdline`.
pub(crate) const EXAMPLES: &[(&str, &str)] = &[
    ("Wait up to five minutes for the cluster to become green", "status --wait=5m"),
    ("Show the health of every cluster that you have logged in to", "status --clusters all"),
    ("Show which trunks failed calls in the last day", "stats --since 24h"),
    ("Show one trunk minute by minute", "stats --trunk carrier-a --step minute"),
    ("Show one month per tenant", "stats --by tenant --from 2026-12-01 --to 2027-01-01"),
    ("Show the numbers that call most often", "top callers"),
    ("Place a real call through every node and trunk group", "selftest --callee +4930123456"),
    ("List a tenant's active calls", "call list --tenant acme"),
    (
        "Call a number, and connect it to a second one",
        "call create +4930555101 --caller +4930555100 --connect-to +4930555102 --tenant acme",
    ),
    ("Replace the callee of a call", "call transfer 003f0123456789abcdef +4930555103"),
    ("Add an application", "application add ivr url=https://app.example.com/calls tenant=acme"),
    ("Hand a call to an application", "call redirect 003f0123456789abcdef --application ivr"),
    ("Print each call as it ends", "events --follow --type call.completed"),
    ("Find out why the last failed call to a number failed", "call trace +4930123456 --failed"),
    ("Capture the next call of a number", "call trace +4930123456 --follow --pcap call.pcap"),
    ("List the calls of a number in the last hour", "cdr list --number +4930123456 --since 1h"),
    (
        "Export a tenant's CDRs for one month",
        "cdr export --format csv --tenant acme --from 2026-12-01 --to 2027-01-01",
    ),
    ("Append each CDR to a file exactly once", "cdr export --consumer billing --output cdrs.jsonl"),
    ("Create a consumer for one tenant's CDRs", "cdr consumer create billing --tenant acme"),
    ("Show the margin per carrier and day", "cdr summary --by trunk,day --since 7d"),
    (
        "Push all CDRs to PostgreSQL",
        "sink add billing type=postgres url=postgres://db/billing username=cdrs password=@password.txt",
    ),
    ("Send the CDRs that a sink has rejected again", "sink replay billing"),
    (
        "Post the end of every call to a URL",
        "webhook add crm url=https://crm.example.com/events secret=@key.txt events=call.completed",
    ),
    ("Send the events that a webhook has missed", "webhook replay crm"),
    ("Clear the alarm for lost CDRs after reconciling them", "cdr accept-loss"),
    ("Count the CDRs that a purge would delete", "cdr purge --before 2026-01-01 --dry-run"),
    ("Silence a trunk's alarms during maintenance", "alarm silence --subject carrier-a --for 2h"),
    ("Start a cluster configuration from the example", "config example --cluster"),
    ("Apply a file, and roll back unless confirmed", "config apply cluster.toml --confirm 5m"),
    (
        "Preview the import of a Kamailio dispatcher list with round robin",
        "config import --dispatcher dispatcher.list --algorithm 4 --dry-run",
    ),
    (
        "Apply a file and its overlays to one cluster after the other",
        "config apply cluster.toml --clusters eu,us",
    ),
    ("Return to the previous version", "config rollback"),
    ("Add a carrier", "trunk add carrier-a address=198.51.100.10"),
    (
        "Set a trunk's credentials, reading the password from a file",
        "trunk set carrier-a credentials.username=acme credentials.password=@password.txt",
    ),
    ("Take a trunk out of service", "trunk disable carrier-a"),
    ("Group two carriers for least-cost routing", "group add lcr members=a,b policy=least_cost"),
    ("Route a prefix to one trunk, with failover to another", "route add +49 trunks=a,b"),
    ("Route all other numbers to a trunk group", "route add any group=lcr"),
    ("Explain the routing of a call from a PBX", "route test +4930123456 --trunk office"),
    ("Add a customer, or change its limits", "tenant set acme cps=10 channels=30"),
    ("Define limits that many customers share", "profile add small cps=2 channels=10"),
    ("Add a customer with those limits", "tenant add globex profile=small"),
    ("Find the owner of a number", "tenant list --search +4930555100"),
    ("Check a file of customers without importing it", "tenant import customers.csv --dry-run"),
    ("Show a customer's credentials for Twilio's SDKs", "tenant auth-token acme"),
    ("Stop all calls of a customer", "tenant suspend acme --hang-up --reason unpaid"),
    ("Accept registrations for a domain", "domain add example.com tenant=acme"),
    ("Add a user with a generated password", "user add alice@example.com --generate"),
    ("Ring a user for a number", "number add +4930555100 user:alice@example.com"),
    ("Give a PBX a hundred numbers", "number add +49305552XX trunk:office"),
    ("Upload a greeting, which calls play as prompt:welcome", "prompt add welcome welcome.wav"),
    ("Import a carrier's rates", "deck apply carrier-a rates.csv --currency EUR"),
    ("Import a sheet of changes", "deck apply carrier-a changes.csv --merge"),
    ("Sell at a carrier's prices plus 20%", "deck markup retail --base carrier-a --percent 20"),
    ("Compare the price of a five-minute call", "deck lookup +4930123456 --duration 5m"),
    (
        "Limit each calling number to three concurrent calls",
        "limit concurrent add per-caller calls=3 by=caller",
    ),
    (
        "Test limits against 100 CPS from one tenant",
        "limit simulate limits.toml --pattern 'tenant=acme rate=100/s for=60s'",
    ),
    (
        "Suspend a user who makes three satellite calls at once",
        "fraud add satellite per=user prefixes=+870,+881 max_concurrent=2 action=suspend",
    ),
    ("Ban a network for a day", "ban add 192.0.2.0/24 --for 1d"),
    ("Route calls to a SIP server on this host", "dev --carrier 127.0.0.1:5070"),
    (
        "Set up the first node, with a virtual IP",
        "init --cluster production --virtual-ip 192.0.2.21",
    ),
    ("Set up a further node", "init --join 192.0.2.11 --join-token TOKEN --virtual-ip 192.0.2.22"),
    ("Print the command that adds a node", "member join-token"),
    ("Upgrade all nodes with a script", "upgrade 1.1.0 --exec ./upgrade-node"),
    ("Enable the new format, and give up rollback", "upgrade finalize"),
    ("Run a node", "node --config /etc/holdline/node.toml"),
    ("Initialize a cluster whose nodes have just started", "cluster init"),
    ("Prepare node 2 for a restart", "node drain 2 --wait"),
    ("Move all calls away from a site", "pop drain fra --wait"),
    ("Print the DNS records to publish", "pop dns sip.example.com"),
    ("Replace node 3 with node 4", "member replace 3 4"),
    ("Shrink the cluster to three nodes", "member prune --keep sip1:7060,sip2:7060,sip3:7060"),
    ("Save a backup", "snapshot save holdline.backup --key-file backup.key"),
    (
        "Save a backup from a stopped node",
        "snapshot save holdline.backup --offline --config node.toml --key-file backup.key",
    ),
    (
        "Restore one node from a backup",
        "snapshot restore holdline.backup --config node.toml --key-file backup.key",
    ),
    (
        "Save only the CDRs since the last backup, and the whole state",
        "snapshot save 10.backup --incremental-from 09.backup --key-file backup.key",
    ),
    (
        "Load the CDRs after a restore",
        "snapshot load-cdrs 09.backup 10.backup --key-file backup.key",
    ),
    ("Rotate the cluster key", "key rotate --cluster"),
    ("Create a CA", "ca init --cluster example"),
    ("Issue the certificate of node 1", "ca issue 1 --host node1.example.com"),
    (
        "Log in from another host",
        "login production --url https://node1.example.com:8060 --ca-file admin-ca.pem",
    ),
    ("Create a read-only token for monitoring", "token create prometheus --role viewer --ttl 365d"),
    ("List the changes of the last day", "audit list --kind change --since 1d"),
    ("Print the script for bash, to be sourced from .bashrc", "completion bash"),
    ("Install the man pages", "man /usr/local/share/man/man1"),
];
