//! Generates the Raft and join gRPC services. No `.proto` file or `protoc` is needed.
//!
//! The messages are the Rust types in `src/wire`, encoded by `holdline-rpc`.

use std::path::Path;
use std::{env, fs, io};

use tonic_build::manual::{Builder, Method, MethodBuilder, Service};

/// The unary methods of the Raft service: name, request type and response type.
const UNARY: [[&str; 3]; 10] = [
    ["vote", "VoteMessage", "VoteResult"],
    ["pre_vote", "VoteMessage", "VoteResult"],
    ["transfer_leader", "TransferLeader", "TransferLeaderResult"],
    // Returns the offset at which a snapshot transfer should start.
    ["snapshot_offer", "SnapshotOffer", "SnapshotWanted"],
    // Checks liveness and returns the node's clocks.
    ["probe", "Probe", "ProbeResponse"],
    // Receives and discards padding.
    ["path_probe", "PathProbe", "PathProbeResponse"],
    ["members", "MembershipRequest", "MembershipResponse"],
    ["cdrs", "CdrRequest", "CdrResponse"],
    ["cdr_gaps", "Probe", "CdrGaps"],
    ["read_index", "ReadIndex", "ReadIndexResponse"],
];
/// The bidirectional streaming methods, in the same layout.
const BOTH_WAYS: [[&str; 3]; 3] = [
    ["appends", "Append", "AppendOutcome"],
    ["proposals", "Propose", "ProposeResponse"],
    ["leases", "LeaseRequest", "RenewalResponse"],
];
/// The methods for nodes that are not, or may no longer be, members.
const JOIN: [[&str; 3]; 4] = [
    ["greet", "JoinGreeting", "GreetingResponse"],
    ["invite", "Invitation", "InvitationResponse"],
    ["join", "JoinRequest", "JoinResponse"],
    ["check_rollback", "RollbackCheck", "RollbackCheckResponse"],
];
/// The method with a stream of requests.
const SNAPSHOT: [&str; 3] = ["snapshot", "SnapshotFrame", "SnapshotResult"];

fn main() -> io::Result<()> {
    let snapshot = method(SNAPSHOT).client_streaming();
    let streams = BOTH_WAYS.map(|names| method(names).client_streaming().server_streaming());
    let raft = service("Raft", UNARY.map(method).into_iter().chain(streams).chain([snapshot]));
    Builder::new().compile(&[raft, service("JoinRpc", JOIN.map(method))]);
    println!("cargo::rerun-if-changed=build.rs");
    let out = env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?;
    fs::write(Path::new(&out).join("golden.rs"), golden_roots())
}

/// Returns a function that adds every message to the golden file, so that no method is forgotten.
fn golden_roots() -> String {
    let mut code = "fn add_messages(golden: &mut Golden) {\n".to_owned();
    for [name, input, output] in UNARY.into_iter().chain(BOTH_WAYS).chain(JOIN).chain([SNAPSHOT]) {
        code += &format!("golden.binary::<crate::wire::{input}>(\"{name}/request\");\n");
        code += &format!("golden.binary::<crate::wire::{output}>(\"{name}/response\");\n");
    }
    code + "}\n"
}

fn service(name: &str, methods: impl IntoIterator<Item = MethodBuilder>) -> Service {
    let service = Service::builder().name(name).package("holdline.raft.v1");
    methods.into_iter().fold(service, |service, method| service.method(method.build())).build()
}

fn method([name, input, output]: [&str; 3]) -> MethodBuilder {
    let capitalized = |word: &str| word[..1].to_uppercase() + &word[1..];
    Method::builder()
        .name(name)
        .route_name(name.split('_').map(capitalized).collect::<String>())
        .input_type(format!("crate::wire::{input}"))
        .output_type(format!("crate::wire::{output}"))
        .codec_path("holdline_rpc::WireCodec")
}
