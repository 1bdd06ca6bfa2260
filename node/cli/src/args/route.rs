//! The arguments of `holdline route test`.

use clap::Args;

#[derive(Clone, Debug, Args)]
pub(crate) struct RouteTestArgs {
    /// The same as --to
    #[arg(conflicts_with = "to")]
    pub(crate) number: Option<String>,
    /// The calling number, or a SIP URI; without it, the caller is anonymous
    #[arg(long, value_name = "NUMBER")]
    pub(crate) from: Option<String>,
    /// The number that is dialled, or a SIP URI
    #[arg(long, value_name = "NUMBER", required_unless_present_any = ["number", "record"])]
    pub(crate) to: Option<String>,
    /// The trunk that it comes from; without it, it is a user's
    #[arg(long, value_name = "NAME")]
    pub(crate) trunk: Option<String>,
    /// Whose it is, if --from is no known user
    #[arg(long, value_name = "NAME", conflicts_with = "trunk")]
    pub(crate) tenant: Option<String>,
    /// The PoP that it comes in at; without it, that of the node that is asked
    #[arg(long, value_name = "NAME")]
    pub(crate) pop: Option<String>,
    /// When it comes, such as 2030-01-07T21:00:00+01:00; without it, now
    #[arg(long, value_name = "TIME")]
    pub(crate) at: Option<String>,
    /// A further header field of its INVITE; may be given several times
    #[arg(long = "header", value_name = "NAME: VALUE")]
    pub(crate) headers: Vec<String>,
    /// An old call, by the id of its CDR or its own: what today's configuration would do with it
    #[arg(long, value_name = "ID")]
    pub(crate) record: Option<String>,
}
