//! Arguments of `holdline user` and `holdline registration`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand};

use super::PageArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Add a user
    ///
    /// The password is read from standard input unless --password-file or --generate is given.
    Add(UserAddArgs),
    /// List users
    List(PageArgs),
    /// Show a user
    Show {
        /// Address of record: user@domain
        aor: String,
    },
    /// Remove a user and its registrations
    Remove {
        /// Address of record: user@domain
        aor: String,
    },
    /// Add users from a file
    Import {
        /// File with one user per line: user@domain,password or user@domain,password,tenant
        file: PathBuf,
        /// Replace existing users
        #[arg(long)]
        replace: bool,
    },
}

#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct UserAddArgs {
    /// Address of record: user@domain
    pub(crate) aor: String,
    /// Tenant that the user's calls belong to. Defaults to the domain's tenant
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<String>,
    /// Maximum number of devices registered at the same time, 1 to 32
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=32))]
    pub(crate) max_bindings: Option<u16>,
    /// Replace the user if it exists
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) password: PasswordArgs,
}

#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct PasswordArgs {
    /// Read the password from this file
    #[arg(long, value_name = "FILE", conflicts_with = "generate")]
    pub(crate) password_file: Option<PathBuf>,
    /// Generate a password and print it. It cannot be retrieved later
    #[arg(long)]
    pub(crate) generate: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RegistrationCommand {
    /// List registered contacts
    List(PageArgs),
    /// Show a user's registered contacts
    Show {
        /// Address of record: user@domain
        aor: String,
    },
    /// Remove a user's registrations. Its devices can register again
    Remove {
        /// Address of record: user@domain
        aor: String,
        /// Only the binding with this key, as shown by `registration show`
        #[arg(long)]
        key: Option<String>,
    },
}
