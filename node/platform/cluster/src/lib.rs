//! Communication between nodes outside Raft: gossip, the planning of slot ownership, and the
//! forwarding of SIP messages to their owners.
//!
//! This crate makes no decisions about calls and declares no node dead. Gossip only discovers and
//! informs; the Raft leader detects failures and moves slots, using [`ownership`].

pub mod forward;
pub mod gossip;
pub mod ownership;
