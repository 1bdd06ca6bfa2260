//! `holdline init`: sets up the first node of a cluster, or a node that joins one.
//!
//! | module | purpose |
//! |---|---|
//! | `host` | detects and checks addresses, ports, the clock and the service user |
//! | `layout` | the node's settings, as a node file and as firewall rules |
//! | `join` | exchanges a join token for the cluster key |
//! | `files` | creates files and directories, and removes them again after a failure |
//! | `error` | why the command failed |
//!
//! Invariants: nothing that exists is changed, and a failure removes all that was created. The node
//! file is written last, because it makes the node startable. A join token is used only after all
//! local checks have passed.

mod error;
mod files;
mod host;
mod join;
mod layout;

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdline_config::{ClusterKey, Config, DEFAULT_POP, sip_address};
use holdline_model::NodeRole;
use holdline_routing::DialPlan;
use nix::sys::signal::{SigSet, Signal};

use self::error::InitError;
use self::files::{Access, NewFiles};
use self::host::ServiceUser;
use self::layout::{Layout, Membership, SipLayout};
use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, clap::Args)]
pub(crate) struct InitArgs {
    /// Name of the new cluster
    #[arg(long, value_name = "NAME", default_value = "holdline", conflicts_with = "join")]
    cluster: String,
    /// Country of the new cluster, such as DE. It gives the dial plan, the emergency numbers and the
    /// premium ranges. Asked for on a terminal
    #[arg(long, value_name = "CODE", value_parser = parse_country, conflicts_with = "join")]
    country: Option<String>,
    /// Join the cluster of the member at this host name or IP address. The port defaults to 7060
    #[arg(long, value_name = "ADDRESS", requires = "join_token")]
    join: Option<String>,
    /// Token from `holdline member join-token`
    #[arg(long, value_name = "TOKEN", requires = "join")]
    #[arg(env = "HOLDLINE_JOIN_TOKEN", hide_env_values = true)]
    join_token: Option<String>,
    /// This host's IP address for traffic between nodes. Detected by default. The port defaults to
    /// 7060
    #[arg(long, value_name = "ADDRESS", value_parser = host::rpc_address)]
    address: Option<SocketAddr>,
    /// This host's IP address for SIP, if it differs from --address. The port defaults to 5060
    #[arg(long, value_name = "ADDRESS", value_parser = parse_sip)]
    sip_address: Option<SocketAddr>,
    /// Receive SIP on this virtual IP, which another node on the same network takes over
    #[arg(long, value_name = "ADDRESS", value_parser = parse_sip, conflicts_with = "sip_address")]
    virtual_ip: Option<SocketAddr>,
    /// Network interface for the virtual IP. Defaults to the one in its subnet
    #[arg(long, value_name = "NAME", requires = "virtual_ip")]
    interface: Option<String>,
    /// Address at which SIP peers reach this node, if it is behind 1:1 NAT
    #[arg(long, value_name = "ADDRESS", value_parser = parse_sip)]
    public_address: Option<SocketAddr>,
    /// Point of presence (site) of this node. Defaults to that of the members, if they have only one
    #[arg(long, value_name = "NAME")]
    pop: Option<String>,
    /// Join as a witness, which votes but handles no calls
    #[arg(long, requires = "join")]
    #[arg(conflicts_with_all = ["sip_address", "virtual_ip", "public_address"])]
    witness: bool,
    /// Loopback address of the admin API and the web console
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8060")]
    admin_address: SocketAddr,
    /// Encrypt the data directory with the key in this file, from `holdline key generate`
    #[arg(long, value_name = "FILE")]
    storage_key_file: Option<PathBuf>,
    /// Node file to create. The other files are created next to it
    #[arg(long, value_name = "FILE", default_value = NODE_FILE)]
    config: PathBuf,
    /// Data directory. It must be empty if it exists
    #[arg(long, value_name = "DIR", default_value = "/var/lib/holdline")]
    data_dir: PathBuf,
    /// User that runs the node. Unless you are root, the files belong to you
    #[arg(long, value_name = "NAME", default_value = "holdline")]
    user: String,
    /// Only found the cluster of --config in --data-dir. `init` runs this as the node's user
    #[arg(long, hide = true)]
    found_only: bool,
}

fn parse_sip(text: &str) -> Result<SocketAddr, String> {
    sip_address(text).map_err(|error| error.to_string())
}

fn parse_country(text: &str) -> Result<String, String> {
    let code = text.to_ascii_uppercase();
    let known = DialPlan::of_region(&code).map(|_| code);
    known.ok_or_else(|| "expected an ISO 3166 code, such as DE, GB or US".to_owned())
}

/// Asks until the reply is a country or empty.
fn ask_country(output: &mut Console) -> Result<Option<String>, CliError> {
    while let Some(reply) =
        output.prompt("Country of the customers, such as DE (Enter for none):")?
    {
        match parse_country(&reply) {
            Ok(country) => return Ok(Some(country)),
            Err(problem) => output.error(&problem),
        }
    }
    Ok(None)
}

pub(crate) fn run(
    target: &ClusterTarget,
    args: &InitArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    if args.found_only {
        return found_here(args);
    }
    let token = args.join_token.as_deref().map(str::parse).transpose().map_err(InitError::from)?;
    let user = ServiceUser::find(&args.user)?;
    let config = absolute(&args.config)?;
    files::check_vacant(&config, args.join.is_none(), &args.data_dir)?;
    let peer = args.join.as_deref().map(join::Peer::find).transpose()?;
    let mut layout = detect(args, config, peer.as_ref(), output)?;
    host::check_ports(&layout)?;
    layout.validate()?;
    let country = match &args.country {
        None if peer.is_none() => ask_country(output)?,
        given => given.clone(),
    };

    // An interruption from here on could leave files behind, and each step has a timeout or is short.
    let signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]);
    signals.thread_block().map_err(std::io::Error::from)?;
    let mut files = NewFiles::new(user);
    let draft = files.begin(&layout.config, &layout.data_dir)?;
    let key = match peer.zip(token) {
        Some((peer, token)) => peer.request_key(token, args.pop.as_deref(), &mut layout)?,
        None => new_key()?,
    };
    files.write(&layout.key_file(), &format!("{}\n", key.to_text()), Access::Secret)?;
    files.fill(&draft, &layout.node_file())?;
    if matches!(layout.membership, Membership::Founder) {
        files.write(
            &layout.cluster_file(),
            &layout::cluster_text(country.as_deref()),
            Access::Settings,
        )?;
        files.populate(&layout.data_dir, |staging| found_as(user, &draft, staging))?;
    }
    files.commit(&draft, &layout.config)?;

    for warning in host::warnings(&layout) {
        output.error(&format!("warning: {warning}"));
    }
    match target.is_json() {
        true => output.line(&layout.to_json().to_string())?,
        false => output.document(&layout.summary(layout.config == Path::new(NODE_FILE)))?,
    }
    Ok(())
}

/// Completes the options with what can be detected.
fn detect(
    args: &InitArgs,
    config: PathBuf,
    peer: Option<&join::Peer>,
    output: &mut Console,
) -> Result<Layout, InitError> {
    let interfaces = host::interfaces()?;
    let rpc = match (args.address, peer) {
        (Some(address), _) => address,
        (None, Some(peer)) => SocketAddr::new(peer.local_ip, host::RPC_PORT),
        (None, None) => host::choose_address(&interfaces, host::default_source(), output)?,
    };
    let sip = match args.virtual_ip {
        _ if args.witness => None,
        Some(address) => {
            let named = args.interface.as_deref();
            let interface = host::interface_for(&interfaces, address.ip(), named)?;
            Some(SipLayout { address, interface: Some(interface), public: args.public_address })
        }
        None => {
            let address = args.sip_address.unwrap_or(SocketAddr::new(rpc.ip(), host::SIP_PORT));
            Some(SipLayout { address, interface: None, public: args.public_address })
        }
    };
    Ok(Layout {
        cluster: args.cluster.clone(),
        membership: peer.map_or(Membership::Founder, |peer| Membership::Joins {
            peers: vec![peer.address.to_string()],
            rebuilds: None,
        }),
        pop: args.pop.clone().unwrap_or_else(|| DEFAULT_POP.to_owned()),
        role: if args.witness { NodeRole::Witness } else { NodeRole::Full },
        rpc,
        sip,
        admin: args.admin_address,
        storage_key_file: args.storage_key_file.as_deref().map(absolute).transpose()?,
        config,
        data_dir: absolute(&args.data_dir)?,
    })
}

fn absolute(path: &Path) -> Result<PathBuf, InitError> {
    std::path::absolute(path).map_err(InitError::at(path))
}

fn new_key() -> Result<ClusterKey, InitError> {
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| InitError::Found(error.to_string()))?;
    Ok(ClusterKey::first(random))
}

/// Founds the cluster in a child process of the service user. That gives the store its owner,
/// proves that the user can read its files, and leaves no thread that still writes to the store.
fn found_as(user: Option<ServiceUser>, config: &Path, data_dir: &Path) -> Result<(), InitError> {
    // This path works even if the user may not search the directory of the binary.
    let mut child = Command::new("/proc/self/exe");
    child.args(["init", "--found-only", "--config"]).arg(config).arg("--data-dir").arg(data_dir);
    // The caller's settings must not override the new node file.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"HOLDLINE_") {
            child.env_remove(name);
        }
    }
    if let Some(ServiceUser { uid, gid }) = user {
        child.uid(uid).gid(gid);
    }
    let ended = child.output().map_err(|error| InitError::Found(error.to_string()))?;
    if ended.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&ended.stderr);
    Err(InitError::Found(match text.trim().trim_start_matches("holdline: ") {
        "" => ended.status.to_string(),
        cause => cause.to_owned(),
    }))
}

fn found_here(args: &InitArgs) -> Result<(), CliError> {
    let mut config = Config::load(&args.config)?;
    config.node.data_dir.clone_from(&args.data_dir);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(holdline_server::found(config)).map_err(CliError::failed)
}

/// The node file that the systemd unit names.
const NODE_FILE: &str = "/etc/holdline/node.toml";
