//! The SIP transactions of a call. Each exists only while it has work, so an idle confirmed call
//! has none.

use holdline_model::{Dialog, Millis};
use holdline_sip::message::Message;
use holdline_sip::transaction::{InviteServer, NonInviteClient};

use super::alive::SideWatch;
use super::branch::Branch;
use super::reinvite::RelayedInvite;
use super::relay::RelayedRequest;

/// The running transactions of one call.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// The server transaction of the caller's INVITE.
    pub(crate) caller: Option<Box<InviteServer>>,
    /// The targets that are being tried or canceled.
    pub(crate) branches: Vec<Branch>,
    pub(crate) bye_caller: Option<Box<NonInviteClient>>,
    pub(crate) bye_callee: Option<Box<NonInviteClient>>,
    /// The BYE or CANCEL that ended the call, whose Reason and other content we relay. Not
    /// replicated: a new owner sends the same transaction without that content.
    pub(crate) terminating_request: Option<Box<Message>>,
    /// Surplus dialogs that are being hung up.
    pub(crate) forks: Vec<Fork>,
    pub(crate) reinvite: Option<Box<RelayedInvite>>,
    /// The liveness probes of the caller and the callee.
    pub(crate) watches: [Option<Box<SideWatch>>; 2],
    /// The end of the outage after which the probes are verifying that the call is still up.
    pub(crate) verifying: Option<Millis>,
    /// Relayed non-INVITE requests.
    pub(crate) relayed: Vec<RelayedRequest>,
}

/// A surplus dialog, created by a 2xx that did not answer the call. It gets a BYE and an ACK.
#[derive(Debug)]
pub(crate) struct Fork {
    pub(crate) dialog: Box<Dialog>,
    /// The index of the target that sent the 2xx.
    pub(crate) attempt: u16,
    pub(crate) bye: NonInviteClient,
}

impl Transactions {
    /// Returns the earliest timer of all transactions.
    pub(crate) fn next_timer(&self) -> Option<Millis> {
        let byes = [&self.bye_caller, &self.bye_callee].into_iter().flatten();
        let invites = [
            self.caller.as_ref().and_then(|leg| leg.next_timer()),
            self.reinvite.as_ref().and_then(|leg| leg.next_timer()),
        ];
        let forks = self.forks.iter().filter_map(|fork| fork.bye.next_timer());
        byes.filter_map(|leg| leg.next_timer())
            .chain(invites.into_iter().flatten())
            .chain(forks)
            .chain(self.watches.iter().flatten().filter_map(|watch| watch.next_timer()))
            .chain(self.branches.iter().filter_map(Branch::next_timer))
            .chain(self.relayed.iter().filter_map(RelayedRequest::next_timer))
            .min()
    }

    /// Returns whether any BYE transaction is still running.
    pub(crate) fn has_pending_requests(&self) -> bool {
        self.bye_caller.is_some() || self.bye_callee.is_some() || !self.forks.is_empty()
    }
}
