//! Why `holdline init` failed. It has then left nothing behind.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use holdline_trust::MalformedJoinToken;

use crate::error::{CliError, FAILED, UNREACHABLE, USAGE};

#[derive(Debug, thiserror::Error)]
pub(super) enum InitError {
    #[error(
        "{} already exists, and init never overwrites a node: start that node, or move its files \
         and its data away first",
        .0.display()
    )]
    Exists(PathBuf),
    #[error("cannot create {}: {cause}; {}", path.display(), advice_on_file(cause))]
    File { path: PathBuf, cause: io::Error },
    #[error(
        "the user \"{0}\" is not in /etc/passwd: install the Holdline package, run `useradd \
         --system {0}`, or choose another with --user"
    )]
    NoUser(String),
    #[error("cannot list the network interfaces: {0}")]
    Interfaces(io::Error),
    #[error(
        "this host has several addresses ({0}) and no default route: choose one with --address"
    )]
    SeveralAddresses(String),
    #[error("{0}")]
    Invalid(String),
    #[error("no interface is in the subnet of {0}: correct --virtual-ip, or add --interface")]
    NoSubnet(IpAddr),
    #[error("the interface {0} does not exist: set --interface to one that `ip link` lists")]
    NoInterface(String),
    #[error(
        "{0} is already an address of this host, so it cannot be a virtual IP: choose an unused \
         address, or pass this one as --sip-address"
    )]
    OwnVirtualIp(IpAddr),
    #[error("cannot listen on {address}/{protocol}: {cause}; {} {option}", advice_on_port(cause))]
    Port { address: SocketAddr, protocol: &'static str, option: &'static str, cause: io::Error },
    #[error("{0}")]
    Token(#[from] MalformedJoinToken),
    #[error(
        "cannot reach a member at {peer}: {cause}; check --join, that the member is running, and \
         that its firewall allows TCP from this host"
    )]
    Unreachable { peer: String, cause: io::Error },
    #[error(
        "the node at {0} does not have the key of the cluster that issued this join token, so the \
         token was not sent: check --join and the token, or get a new one if the key was rotated"
    )]
    OtherCluster(SocketAddr),
    #[error("the member at {peer} rejected this node: {reason}")]
    Rejected { peer: SocketAddr, reason: String },
    #[error("cannot found the cluster: {0}")]
    Found(String),
}

impl InitError {
    /// Returns a function that attributes an error to a file.
    pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> Self {
        move |cause| match cause.kind() {
            io::ErrorKind::AlreadyExists => Self::Exists(path.to_owned()),
            _ => Self::File { path: path.to_owned(), cause },
        }
    }
}

fn advice_on_file(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::PermissionDenied => "run as root, or set --config and --data-dir",
        _ => "check the file system, or set --config and --data-dir",
    }
}

fn advice_on_port(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::AddrInUse => "stop the process that `ss -lntup` shows there, or change",
        _ => "choose an address of this host with",
    }
}

impl From<InitError> for CliError {
    fn from(error: InitError) -> Self {
        let exit_code = match error {
            InitError::Unreachable { .. } => UNREACHABLE,
            InitError::Invalid(_) | InitError::Token(_) | InitError::SeveralAddresses(_) => USAGE,
            _ => FAILED,
        };
        Self::Command { exit_code, error: error.into() }
    }
}
