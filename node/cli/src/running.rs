//! Discovers the nodes running on this host, their admin API addresses and their tokens, so that
//! the CLI needs no options there.
//!
//! Nodes are found by scanning `/proc` for the command line of `holdline node`. Unlike a
//! PID file, this cannot go stale. Without `/proc`, the client uses the default address.

use std::fs::{self, DirEntry};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use holdline_admin::token::TOKEN_FILE;
use holdline_config::{AdminEndpoint, Environment, read_secret};
use ureq::http::Uri;

/// A node running on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunningNode {
    place: AdminEndpoint,
    /// UID of the node's process.
    user: u32,
}

impl RunningNode {
    /// Returns all local nodes, sorted by admin address.
    pub(super) fn all() -> Vec<Self> {
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        let mut nodes: Vec<_> = processes.filter_map(|process| Self::of(&process)).collect();
        nodes.sort_by_key(|node| node.place.listen);
        // The first process of a container has the same command line as its node.
        nodes.dedup();
        nodes
    }

    fn of(process: &DirEntry) -> Option<Self> {
        let dir = process.path();
        let words = fs::read(dir.join("cmdline")).ok()?;
        let config = config_in(&String::from_utf8(words).ok()?)?;
        // The working directory and the environment of another user's process are unreadable. They
        // are not needed if the settings are in a file with an absolute path.
        let started_in = fs::read_link(dir.join("cwd")).unwrap_or_default();
        let variables = fs::read(dir.join("environ")).unwrap_or_default();
        let variables = String::from_utf8_lossy(&variables);
        let variables = variables.split('\0').filter_map(|variable| variable.split_once('='));
        let environment: Environment =
            variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let place = AdminEndpoint::read(&started_in, config.as_deref(), &environment)?;
        Some(Self { place, user: process.metadata().ok()?.uid() })
    }

    pub(super) fn cluster(&self) -> Option<&str> {
        self.place.cluster.as_deref()
    }

    /// Returns the URL of the node's admin API.
    pub(super) fn url(&self) -> String {
        format!("http://{}", connect_address(self.place.listen))
    }

    /// Returns whether `url` refers to this node's admin API.
    pub(super) fn is_at(&self, url: &str) -> bool {
        let Ok(uri) = url.parse::<Uri>() else { return false };
        let host = uri.host().unwrap_or_default().replace("localhost", "127.0.0.1");
        let host = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let address = host.ok().zip(uri.port_u16()).map(SocketAddr::from);
        address == Some(connect_address(self.place.listen)) || address == Some(self.place.listen)
    }

    /// Returns the node's token, if the current user can read it. The file must belong to the owner
    /// of the process. Otherwise any user could start a fake node that names another node's data
    /// directory, and receive that node's token.
    pub(super) fn token(&self) -> Option<String> {
        let path = self.place.data_dir.join(TOKEN_FILE);
        let is_same_owner = fs::metadata(&path).ok()?.uid() == self.user;
        is_same_owner.then(|| read_secret(&path).ok())?
    }
}

/// Extracts the `--config` path from the NUL-separated command line of `holdline node`. Returns
/// `None` for other commands, and `Some(None)` for a node without a file.
fn config_in(words: &str) -> Option<Option<PathBuf>> {
    let mut words = words.split('\0').skip(1).skip_while(|word| *word != "node");
    words.next()?;
    if words.clone().next().is_some_and(|word| !word.is_empty() && !word.starts_with('-')) {
        return None;
    }
    let Some(named) = words.find(|word| word.starts_with("--config")) else { return Some(None) };
    let path = named.strip_prefix("--config=").or_else(|| words.next())?;
    (!path.is_empty()).then(|| Some(Path::new(path).to_owned()))
}

/// Maps a wildcard listen address to loopback.
fn connect_address(listen: SocketAddr) -> SocketAddr {
    let ip = match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::from([127, 0, 0, 1]),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::from(std::net::Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    SocketAddr::new(ip, listen.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_path_is_read_from_the_command_line() {
        for (words, config) in [
            (
                "/usr/local/bin/holdline node --config /etc/holdline/node.toml ",
                Some(Some("/etc/holdline/node.toml")),
            ),
            ("./holdline -y node --exit-with-parent --config=n1.toml ", Some(Some("n1.toml"))),
            ("holdline node ", Some(None)),
            ("holdline node --join seed:7060 ", Some(None)),
            ("holdline node drain 3 ", None),
            ("vim node --config ", None),
            ("node", None),
        ] {
            let found = config_in(&words.replace(' ', "\0"));
            assert_eq!(found, config.map(|path| path.map(PathBuf::from)), "{words}");
        }
    }

    #[test]
    fn a_token_is_sent_only_to_the_node_that_owns_it() {
        let dir = tempfile::TempDir::new().unwrap();
        let path = dir.path().join(TOKEN_FILE);
        holdline_config::files::replace(&path, "0123456789abcdef\n", 0o600).unwrap();
        let me = fs::metadata(dir.path()).unwrap().uid();
        let node = |listen: &str, user| RunningNode {
            place: AdminEndpoint {
                listen: listen.parse().unwrap(),
                data_dir: dir.path().to_owned(),
                cluster: None,
            },
            user,
        };
        assert_eq!(node("127.0.0.1:8060", me).token().as_deref(), Some("0123456789abcdef"));
        assert_eq!(node("127.0.0.1:8060", me + 1).token(), None);
        for (listen, url, expected) in [
            ("127.0.0.1:8060", "http://localhost:8060", true),
            ("127.0.0.1:8060", "http://127.0.0.1:8061", false),
            ("127.0.0.1:8060", "http://127.0.0.1.example:8060", false),
            ("0.0.0.0:8060", "http://127.0.0.1:8060", true),
            ("[::1]:8060", "http://[::1]:8060/", true),
            ("192.0.2.1:8060", "http://192.0.2.2:8060", false),
        ] {
            assert_eq!(node(listen, me).is_at(url), expected, "{listen} {url}");
        }
        assert_eq!(node("0.0.0.0:8060", me).url(), "http://127.0.0.1:8060");
    }
}
