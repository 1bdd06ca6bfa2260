//! Generates the Raft and join gRPC services. No `.proto` file or `protoc` is needed.
//!
//! The messages are the Rust types in `src/network/wire.rs` and `src/join/messages.rs`, encoded by
//! `holdline-rpc`.

use tonic_build::manual::{Builder, Method, MethodBuilder, Service};

/// The unary methods of the Raft service: name, route, request type, response type and comment.
const UNARY: [[&str; 5]; 10] = [
    ["vote", "Vote", "VoteMessage", "VoteResult", "Requests a vote."],
    ["pre_vote", "PreVote", "VoteMessage", "VoteResult", "Checks whether a vote would be granted."],
    [
        "transfer_leader",
        "TransferLeader",
        "TransferLeader",
        "TransferLeaderResult",
        "Transfers leadership.",
    ],
    [
        "snapshot_offer",
        "SnapshotOffer",
        "SnapshotOffer",
        "SnapshotWanted",
        "Returns the offset at which a snapshot transfer should start.",
    ],
    ["probe", "Probe", "Probe", "ProbeResponse", "Checks liveness and returns the node's clocks."],
    ["path_probe", "PathProbe", "PathProbe", "PathProbeResponse", "Receives and discards padding."],
    [
        "members",
        "Members",
        "MembershipRequest",
        "MembershipResponse",
        "Requests a membership change from the leader.",
    ],
    ["cdrs", "Cdrs", "CdrRequest", "CdrResponse", "Fetches a batch of CDRs."],
    ["cdr_gaps", "CdrGaps", "Probe", "CdrGaps", "Returns the CDR ranges that the node lacks."],
    [
        "read_index",
        "ReadIndex",
        "ReadIndex",
        "ReadIndexResponse",
        "Returns the index that a linearizable read must wait for.",
    ],
];
/// The methods of the join service, in the same layout.
const JOIN: [[&str; 5]; 4] = [
    [
        "greet",
        "Greet",
        "JoinGreeting",
        "GreetingResponse",
        "Returns the node's view of the cluster.",
    ],
    ["invite", "Invite", "Invitation", "InvitationResponse", "Invites the node to a new cluster."],
    ["join", "Join", "JoinRequest", "JoinResponse", "Requests admission to the cluster."],
    [
        "check_rollback",
        "CheckRollback",
        "RollbackCheck",
        "RollbackCheckResponse",
        "Checks whether the sender's store was rolled back.",
    ],
];
const SNAPSHOT: [&str; 5] =
    ["snapshot", "Snapshot", "SnapshotFrame", "SnapshotResult", "Transfers a snapshot in chunks."];
/// The bidirectional streaming methods, in the same layout.
const BOTH_WAYS: [[&str; 5]; 3] = [
    [
        "appends",
        "Appends",
        "Append",
        "AppendOutcome",
        "Replicates log entries and heartbeats, in order.",
    ],
    ["proposals", "Proposals", "Propose", "ProposeResponse", "Forwards commands to the leader."],
    ["leases", "Leases", "LeaseRequest", "RenewalResponse", "Renews the sender's lease."],
];
const CODEC: &str = "holdline_rpc::WireCodec";

fn main() {
    let mut service = Service::builder()
        .name("Raft")
        .package("holdline.raft.v1")
        .comment("RPCs between the members of a Raft group.")
        .method(method(SNAPSHOT).client_streaming().build());
    for both_ways in BOTH_WAYS {
        service = service.method(method(both_ways).client_streaming().server_streaming().build());
    }
    for unary in UNARY {
        service = service.method(method(unary).build());
    }
    let mut join_service = Service::builder()
        .name("JoinRpc")
        .package("holdline.raft.v1")
        .comment("RPCs for nodes that are not, or may no longer be, members.");
    for unary in JOIN {
        join_service = join_service.method(method_of("crate::join", unary).build());
    }
    Builder::new().compile(&[service.build(), join_service.build()]);
    println!("cargo::rerun-if-changed=build.rs");
}

fn method(of: [&str; 5]) -> MethodBuilder {
    method_of("crate::network::wire", of)
}

fn method_of(module: &str, of: [&str; 5]) -> MethodBuilder {
    let [name, route, input, output, comment] = of;
    let wire = |message: &str| format!("{module}::{message}");
    Method::builder()
        .name(name)
        .route_name(route)
        .comment(comment)
        .input_type(wire(input))
        .output_type(wire(output))
        .codec_path(CODEC)
}
