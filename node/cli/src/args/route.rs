//! Arguments of `holdline route test`.

use clap::Args;
use holdline_model::Millis;

#[derive(Clone, Debug, Args)]
pub(crate) struct RouteTestArgs {
    /// Called number or SIP URI
    #[arg(required_unless_present = "cdr")]
    pub(crate) number: Option<String>,
    /// Calling number or SIP URI. Defaults to anonymous
    #[arg(long, value_name = "NUMBER")]
    pub(crate) caller: Option<String>,
    /// Inbound trunk on which the call arrives. Without it, the call comes from a user
    #[arg(long, value_name = "NAME")]
    pub(crate) trunk: Option<String>,
    /// Tenant of the call, if the caller is not a known user
    #[arg(long, value_name = "NAME", conflicts_with = "trunk")]
    pub(crate) tenant: Option<String>,
    /// PoP at which the call arrives. Defaults to the PoP of the responding node
    #[arg(long, value_name = "NAME")]
    pub(crate) pop: Option<String>,
    /// Time at which the call arrives. Defaults to now
    #[arg(long, value_name = "TIME", value_parser = crate::human::instant)]
    pub(crate) at: Option<Millis>,
    /// Additional header field of the INVITE. Can be repeated
    #[arg(long = "header", value_name = "NAME: VALUE")]
    pub(crate) headers: Vec<String>,
    /// Route a past call with the active configuration. Takes a CDR ID or a call ID
    #[arg(long, value_name = "ID")]
    pub(crate) cdr: Option<String>,
}
