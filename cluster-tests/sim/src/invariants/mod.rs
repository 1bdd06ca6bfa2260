//! The invariants, one module each.
//!
//! | module | invariant | checked |
//! |---|---|---|
//! | `leader` | election safety | every step |
//! | `owner` | one owner per slot and epoch, and one active owner per slot outside planned moves | every step |
//! | `committed` | applied entries are durable on a quorum; equal applied index, equal state | every step, sync, datagram and checkpoint |
//! | `reads` | a linearizable read includes whatever any node had applied | after early commits, and once a second |
//! | `CommitFirst` (kit) | no message precedes its commit; retransmissions are identical | every datagram |
//! | `sequence` | CSeq and SDP versions never decrease | every datagram |
//! | `scope` | no node binds or sends from a SIP address outside its scope | every datagram |
//! | `alarms` | exactly the committed events are delivered, in order | every notification |
//! | `tolerance` | a green status claims no more failure tolerance than there is | four times a second |
//! | `media` | each relayed call has a session at its anchor, which agrees with its peers; no socket is shared, and no session leaks | four times a second |
//! | `calls` | no call is harmed ([`holdline_check`]), and none stays active | at the end |
//! | `balance` | top-ups minus CDRs equals the balance; no reservation leaks; overruns are flagged | at the end |
//! | `api_calls` | an acknowledged API call is placed exactly once, and has one CDR | at the end |
//! | [`crate::menus`] | a repeated request to an application is identical; no digit is doubled or reordered, and without faults none is lost | at the end |
//! | `recordings` | no conference stays active, and no recording incomplete | at the end |
//! | `sites` | healthy sites stay ready, and running ones respond to OPTIONS | at the end |
//! | `replicas` | the nodes' own replica checks find no difference, and the last one compares every node | every two seconds, and at the end |
//! | `convergence` | after healing: one leader, all nodes caught up | at the end |
//!
//! [`NOT_CHECKED`] lists what is not checked.

pub mod alarms;
pub(crate) mod api_calls;
pub(crate) mod balance;
pub mod calls;
pub mod checker;
pub mod committed;
pub mod convergence;
pub mod leader;
pub mod media;
pub mod owner;
pub mod reads;
pub(crate) mod recordings;
pub(crate) mod replicas;
pub mod sequence;
pub mod sites;
pub mod tolerance;

/// What the simulation does not check. It is printed after a batch of seeds.
pub const NOT_CHECKED: &str = "not checked here: enforcement of rate limits (see `jepsen run --workload limits`) and concurrent \
 call limits; HTTP to applications, streams and webhooks; wall clock steps of more than a second, unless --wild-clocks is given";
