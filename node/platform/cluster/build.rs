//! Generates the forwarding gRPC service. No `.proto` file or `protoc` is needed.
//!
//! The messages are the Rust types in `src/forward/wire.rs`, encoded by `holdline-rpc`.

use tonic_build::manual::{Builder, Method, Service};

fn main() {
    let method = |name: &str, route: &str, input: &str, output: &str, comment: &str| {
        Method::builder()
            .name(name)
            .route_name(route)
            .comment(comment)
            .input_type(format!("crate::forward::wire::{input}"))
            .output_type(format!("crate::forward::wire::{output}"))
            .codec_path("holdline_rpc::WireCodec")
    };
    let datagrams = method(
        "datagrams",
        "Datagrams",
        "DatagramBatch",
        "StreamHello",
        "Streams forwarded SIP messages in one direction.",
    )
    .client_streaming()
    .server_streaming()
    .build();
    let query =
        method("query", "Query", "PeerQuery", "PeerQueryResponse", "Sends a query.").build();
    let service = Service::builder()
        .name("Forward")
        .package("holdline.forward.v1")
        .comment("Forwards SIP messages and requests to the responsible node.")
        .method(datagrams)
        .method(query)
        .build();
    Builder::new().compile(&[service]);
    println!("cargo::rerun-if-changed=build.rs");
}
