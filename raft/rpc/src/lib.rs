//! What all gRPC between nodes has in common: how messages are encoded, how nodes connect,
//! and what each call says of its sender: the cluster's token, the format that it speaks, and its certificate.
//!
//! Invariant: no message is looked at before its token was found right.
#![warn(missing_docs)]

mod codec;
mod connect;
mod token;

pub use codec::{WireCodec, WireDecoder, WireEncoder};
pub use connect::Connect;
pub use token::{
    ClusterToken, FORMAT_REFUSED, InvalidToken, SpokenFormat, TokenCheck, TokenSigner,
};

use holdline_model::Certified;
use tonic::Request;

/// Whom the certificate of a request's connection names, if it has any.
#[must_use]
pub fn certified<T>(request: &Request<T>) -> Option<Certified> {
    request.extensions().get::<Certified>().copied()
}
