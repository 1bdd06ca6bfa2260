//! Errors in the trunks, trunk groups and routes of a configuration.

use holdline_model::Name;

use super::Cidr;

/// An error in the trunks, trunk groups or routes of a configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoutingError {
    #[error("the trunk at {address} has an empty name: give it a name")]
    UnnamedTrunk { address: String },
    #[error("trunk \"{trunk}\" is defined twice: rename one of the two")]
    DuplicateTrunk { trunk: Name },
    /// The trunk's address is unspecified or has port 0.
    #[error(
        "trunk \"{trunk}\": calls cannot be sent to {address}: use a specific IP address and a non-zero port"
    )]
    UnusableAddress { trunk: Name, address: std::net::SocketAddr },
    #[error(
        "trunks \"{first}\" and \"{second}\" both claim the source {block}: give each trunk \
         its own source addresses, source port or `tech_prefix`"
    )]
    SharedSource { first: Name, second: Name, block: Cidr },
    #[error(
        "trunks \"{first}\" and \"{second}\" are both identified only by the same digest user \
         name: give each its own `peer_credentials.username`"
    )]
    SharedLogin { first: Name, second: Name },
    #[error(
        "trunks \"{first}\" and \"{second}\" are both identified only by a certificate for \
         {domain}: use different domains, or also identify them by source address"
    )]
    SharedCertificate { first: Name, second: Name, domain: String },
    #[error("route \"{prefix}\" refers to trunk \"{trunk}\", which is not defined")]
    UnknownTrunk { prefix: String, trunk: Name },
    #[error("route \"{prefix}\" has no trunks: set `trunks` or `group`")]
    NoTrunks { prefix: String },
    #[error("route \"{prefix}\" has {count} trunks, but a call tries at most {max}")]
    TooManyTrunks { prefix: String, count: usize, max: usize },
    #[error(
        "route \"{prefix}\" is defined twice: list all of its trunks in one route, in failover order"
    )]
    DuplicateRoute { prefix: String },
    #[error("the name \"{group}\" is used twice: trunks and trunk groups need unique names")]
    DuplicateGroup { group: Name },
    #[error("trunk group \"{group}\" has no members")]
    EmptyGroup { group: Name },
    #[error("trunk group \"{group}\" has {count} members, but the maximum is {max}")]
    TooManyMembers { group: Name, count: usize, max: usize },
    #[error("trunk group \"{group}\" refers to trunk \"{trunk}\", which is not defined")]
    UnknownMember { group: Name, trunk: Name },
    #[error("trunk group \"{group}\" lists trunk \"{trunk}\" twice: give it a weight instead")]
    DuplicateMember { group: Name, trunk: Name },
    #[error("route \"{prefix}\" refers to trunk group \"{group}\", which is not defined")]
    UnknownGroup { prefix: String, group: Name },
    #[error("route \"{prefix}\" has both trunks and trunk group \"{group}\": set only one of them")]
    TrunksAndGroup { prefix: String, group: Name },
    #[error(
        "route \"{prefix}\" contains a visual separator (one of -.()) and can never match: remove the separator"
    )]
    SeparatorInPrefix { prefix: String },
}
