//! The grammar of `holdline login`, `context`, `token` and `audit`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand, ValueEnum};
use holdline_model::access::{AccessRole, AuditKind};

use super::cdr::seconds;

/// How the cluster is known, and who asks it.
#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct TrustArgs {
    /// A cluster of holdline login, in the place of the current one
    #[arg(long, value_name = "NAME", env = "HOLDLINE_CONTEXT", global = true)]
    pub(crate) context: Option<String>,
    /// Whom to trust for HTTPS, in PEM: admin-ca.pem of a node's data folder, say. Without: the web's authorities
    #[arg(long, value_name = "FILE", env = "HOLDLINE_CA_FILE", global = true)]
    pub(crate) ca_file: Option<PathBuf>,
    /// A client certificate in PEM, shown in the place of a token
    #[arg(long, value_name = "FILE", env = "HOLDLINE_CLIENT_CERT", global = true)]
    pub(crate) client_cert: Option<PathBuf>,
    /// Its key, unless that is in the same file
    #[arg(long, value_name = "FILE", env = "HOLDLINE_CLIENT_KEY", global = true)]
    pub(crate) client_key: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccessArgs {
    /// Try --url with a token (asked for, or from standard input) or a certificate, and keep them as the current context
    Login {
        /// What the context is called
        #[arg(default_value = "default")]
        name: String,
    },
    /// Forget a context; its token stays good until it is revoked
    Logout {
        /// Which; without: the current one
        name: Option<String>,
    },
    /// List the clusters that you are logged in to, and choose one
    #[command(subcommand)]
    Context(ContextCommand),
    /// Show as whom the cluster knows you
    Whoami,
    /// Create, list, renew and revoke tokens of the admin API
    #[command(subcommand)]
    Token(TokenCommand),
    /// List, export and verify who did what
    #[command(subcommand)]
    Audit(AuditCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// List contexts
    List,
    /// Make one the current context
    Use {
        /// Which
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Make a token and print its secret, this once
    Create {
        /// Of the person or program that will use it
        name: String,
        /// What it may do (docs/access.md)
        #[arg(long, value_parser = AccessRole::ALL.map(AccessRole::as_str))]
        role: String,
        /// For this tenant only
        #[arg(long)]
        tenant: Option<String>,
        /// For how long: 90d, 36h, 30m, or forever
        #[arg(long, default_value = "90d", value_parser = seconds)]
        ttl: u64,
        /// Its holder shows this client certificate (PEM), and gets no secret
        #[arg(long, value_name = "FILE")]
        certificate: Option<PathBuf>,
    },
    /// List tokens
    List,
    /// Give a token a new end
    Renew {
        /// Its name
        name: String,
        /// For how long from now: 90d, 36h, 30m, or forever
        #[arg(long, default_value = "90d", value_parser = seconds)]
        ttl: u64,
        /// Print a new secret; the old one is refused at once
        #[arg(long)]
        rotate: bool,
    },
    /// Withdraw a token, at all nodes
    #[command(alias = "withdraw", alias = "remove")]
    Revoke {
        /// Its name
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// List entries, the newest first
    List {
        #[command(flatten)]
        filter: AuditFilter,
        /// Entries at most
        #[arg(long, default_value_t = 50)]
        limit: usize,
        /// Go on where the last page ended
        #[arg(long)]
        cursor: Option<String>,
    },
    /// Write entries as lines, the oldest first
    Export(AuditExportArgs),
    /// Check the hash chains: of each node's copy, or of an export
    Verify {
        /// An export in JSON lines; no node is asked
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// A hash that you noted earlier, and that has to be there still
        #[arg(long, value_name = "HASH")]
        expect: Vec<String>,
    },
    /// Show or set what is kept
    #[command(subcommand)]
    Retention(AuditRetentionCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditRetentionCommand {
    /// Show how long entries are kept, and how much room they take
    Show,
    /// Set it, in the whole cluster
    Set {
        /// 400d, say; at least 1d
        #[arg(value_parser = seconds, required_unless_present = "max_mib")]
        keep: Option<u64>,
        /// Room for each kind of entry; beyond it the oldest go
        #[arg(long, value_name = "MIB")]
        max_mib: Option<u64>,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct AuditExportArgs {
    #[command(flatten)]
    pub(crate) filter: AuditFilter,
    /// How an entry is written
    #[arg(long, value_enum, default_value_t = AuditFormat::Jsonl)]
    pub(crate) format: AuditFormat,
    /// Only entries after this one: the seq of the last that you have
    #[arg(long, value_name = "SEQ", default_value_t = 0)]
    pub(crate) after: u64,
    /// Go on as entries come, also when nodes fail
    #[arg(long)]
    pub(crate) follow: bool,
    /// Send them to a syslog server: udp://HOST:514 or tcp://HOST:601
    #[arg(long, value_name = "URL", conflicts_with = "format")]
    pub(crate) syslog: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AuditFormat {
    /// A JSON object a line
    Jsonl,
    /// RFC 5424
    Syslog,
}

#[derive(Debug, Default, ClapArgs)]
pub(crate) struct AuditFilter {
    /// Only this kind
    #[arg(long, value_parser = AuditKind::ALL.map(AuditKind::as_str))]
    kind: Option<String>,
    /// Only what the token of this name did
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    /// Only what happened then or later (RFC 3339, or milliseconds since 1970)
    #[arg(long)]
    from: Option<String>,
    /// Only what happened before
    #[arg(long)]
    to: Option<String>,
}

impl AuditFilter {
    pub(crate) fn query(
        &self,
        limit: usize,
        cursor: Option<String>,
    ) -> Vec<(&'static str, Option<String>)> {
        vec![
            ("kind", self.kind.clone()),
            ("actor", self.actor.clone()),
            ("from", self.from.clone()),
            ("to", self.to.clone()),
            ("limit", Some(limit.to_string())),
            ("cursor", cursor),
        ]
    }
}
