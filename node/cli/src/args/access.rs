//! Arguments of `holdline login`, `context`, `token` and `audit`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand, ValueEnum};
use holdline_model::access::{AccessRole, AuditKind};

use super::cdr::seconds;
use super::{PageArgs, PeriodArgs};

/// Global options that select a context and configure TLS.
#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct TrustArgs {
    /// Use this context instead of the current one
    #[arg(long, value_name = "NAME", env = "HOLDLINE_CONTEXT", global = true)]
    pub(crate) context: Option<String>,
    /// CA certificate (PEM) to trust for HTTPS, such as admin-ca.pem from a node's data directory.
    /// Defaults to the public web CAs
    #[arg(long, value_name = "FILE", env = "HOLDLINE_CA_FILE", global = true)]
    pub(crate) ca_file: Option<PathBuf>,
    /// Client certificate (PEM) to authenticate with instead of a token
    #[arg(long, value_name = "FILE", env = "HOLDLINE_CLIENT_CERT", global = true)]
    pub(crate) client_cert: Option<PathBuf>,
    /// Private key of the client certificate, if it is in a separate file
    #[arg(long, value_name = "FILE", env = "HOLDLINE_CLIENT_KEY", global = true)]
    pub(crate) client_key: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Log in to a cluster and save the connection as the current context
    ///
    /// Name the cluster with --url. The token is read from a prompt or from standard input, unless
    /// --token-file or --client-cert is given.
    Login {
        /// Context name
        #[arg(default_value = "default")]
        name: String,
    },
    /// Delete a context. Its token stays valid until it is revoked
    Logout {
        /// Context name. Defaults to the current context
        name: Option<String>,
    },
    /// List saved cluster connections (contexts) and switch between them
    #[command(subcommand)]
    Context(ContextCommand),
    /// Show the name, role and tenant that you are authenticated as
    Whoami,
    /// Manage API tokens
    #[command(subcommand)]
    Token(TokenCommand),
    /// List, export and verify the audit log
    #[command(subcommand)]
    Audit(AuditCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// List contexts
    List,
    /// Switch to another context
    Use {
        /// Context name
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print its secret, which cannot be retrieved later
    Create {
        /// Token name, typically the person or application that will use it
        name: String,
        /// Role, which determines the token's permissions
        #[arg(long, value_parser = AccessRole::ALL.map(AccessRole::as_str))]
        role: String,
        /// Restrict the token to this tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        /// Lifetime, such as 90d or 36h, or `forever`
        #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = seconds)]
        ttl: u64,
        /// Authenticate with this client certificate (PEM) instead of a secret
        #[arg(long, value_name = "FILE")]
        certificate: Option<PathBuf>,
    },
    /// List tokens
    List,
    /// Set a new expiry time for a token
    Renew {
        /// Token name
        name: String,
        /// Lifetime from now, such as 90d or 36h, or `forever`
        #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = seconds)]
        ttl: u64,
        /// Also replace the secret. The old secret stops working immediately
        #[arg(long)]
        rotate: bool,
    },
    /// Revoke a token on all nodes
    Revoke {
        /// Token name
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// List audit entries, newest first
    List {
        #[command(flatten)]
        filter: AuditFilter,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Export audit entries, oldest first, one per line
    Export(AuditExportArgs),
    /// Verify the hash chains of the audit log on each node, or in an export
    Verify {
        /// Verify this JSON Lines export instead of the cluster
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Fail unless an entry has this previously recorded hash. Can be repeated
        #[arg(long, value_name = "HASH")]
        expect: Vec<String>,
    },
    /// Show or set the retention of the audit log
    #[command(subcommand)]
    Retention(AuditRetentionCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditRetentionCommand {
    /// Show the retention period and the size of the audit log
    Show,
    /// Set the retention period and size limit for the whole cluster
    Set {
        /// Retention period, such as 400d. At least 1d
        #[arg(value_name = "DURATION", value_parser = seconds, required_unless_present = "max_mib")]
        keep: Option<u64>,
        /// Size limit in MiB for each kind of entry. The oldest entries are evicted first
        #[arg(long, value_name = "MIB")]
        max_mib: Option<u64>,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct AuditExportArgs {
    #[command(flatten)]
    pub(crate) filter: AuditFilter,
    /// Export format
    #[arg(long, value_enum, default_value_t = AuditFormat::Jsonl)]
    pub(crate) format: AuditFormat,
    /// Resume after the entry with this sequence number
    #[arg(long, value_name = "ID", default_value_t = 0)]
    pub(crate) after: u64,
    /// Keep exporting new entries until Ctrl-C, failing over between nodes
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Send the entries to a syslog server: udp://HOST:514 or tcp://HOST:601
    #[arg(long, value_name = "URL", conflicts_with = "format")]
    pub(crate) syslog: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AuditFormat {
    /// One JSON object per line
    Jsonl,
    /// Syslog messages (RFC 5424)
    Syslog,
}

#[derive(Debug, Default, ClapArgs)]
pub(crate) struct AuditFilter {
    /// Only entries of this kind
    #[arg(long, value_parser = AuditKind::ALL.map(AuditKind::as_str))]
    kind: Option<String>,
    /// Only actions of the token with this name
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    #[command(flatten)]
    period: PeriodArgs,
}

impl AuditFilter {
    /// Returns the filters as API query parameters.
    pub(crate) fn query(&self) -> Vec<(&'static str, Option<String>)> {
        let fields = [("kind", self.kind.clone()), ("actor", self.actor.clone())];
        [fields, self.period.query()].concat()
    }
}
