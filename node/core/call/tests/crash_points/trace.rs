//! The externally visible history of a run: every datagram sent and every command applied.

use std::net::SocketAddr;

use bytes::Bytes;
use holdline_model::{CallCommand, NodeId, Reply};
use holdline_peer::UaMessage;

/// One entry of the trace.
#[derive(Clone, Debug)]
pub(crate) enum TraceEntry {
    /// A node sent a datagram.
    Sent { at: u64, node: NodeId, from: SocketAddr, to: SocketAddr, bytes: Bytes },
    /// A peer sent a datagram, which may have been lost.
    Peer { at: u64, from: SocketAddr, to: SocketAddr, bytes: Bytes, arrives: bool },
    /// A command was applied.
    Applied { at: u64, node: NodeId, command: Box<CallCommand>, reply: Reply },
    /// A cluster event, such as a crash or takeover.
    Note { at: u64, what: String },
}

impl TraceEntry {
    /// Formats the entry, with its time relative to `start`.
    pub(crate) fn line(&self, start: u64) -> String {
        let brief = |bytes| {
            UaMessage::parse(bytes)
                .map_or_else(|error| error.to_string(), |message| message.brief())
        };
        match self {
            Self::Sent { at, node, from, to, bytes } => {
                format!("{:>7} node {node} {from} -> {to}  {}", at - start, brief(bytes))
            }
            Self::Peer { at, from, to, bytes, arrives } => {
                let lost = if *arrives { "" } else { " (lost)" };
                format!("{:>7} peer   {from} -> {to}{lost}  {}", at - start, brief(bytes))
            }
            Self::Applied { at, node, command, reply } => {
                let change = format!("{:?}", command.change);
                let change: String = change.chars().take_while(|c| *c != '(').collect();
                let call = command.call;
                let step = command.step;
                format!(
                    "{:>7} log    node {node} {call} step {step} {change} => {reply:?}",
                    at - start
                )
            }
            Self::Note { at, what } => format!("{:>7} ---- {what}", at - start),
        }
    }
}
