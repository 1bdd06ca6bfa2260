//! The client of the join service, for nodes that are known only by address.

use std::time::Duration;

use holdline_model::NodeAddress;
use holdline_rpc::{
    ActiveFormat, ClusterIdCell, ClusterSecret, Connect, FORMAT_MISMATCH, OTHER_KEY, RpcCredentials,
};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::network::peers::endpoint;
use crate::options::RaftTuning;
use crate::wire::service::join_rpc_client::JoinRpcClient;
use crate::wire::{
    GreetingResponse, Invitation, InvitationResponse, JoinGreeting, JoinRejection, JoinRequest,
    JoinResponse,
};

/// A client of the join service.
#[derive(Clone, Debug)]
pub struct JoinClient {
    credentials: RpcCredentials,
    connect: Connect,
    tuning: RaftTuning,
}

impl JoinClient {
    /// Returns a client that authenticates with `secret`, and sends the ID in `cluster` if there is
    /// one.
    #[must_use]
    pub fn new(
        secret: &ClusterSecret,
        cluster: ClusterIdCell,
        connect: Connect,
        tuning: RaftTuning,
    ) -> Self {
        Self {
            credentials: RpcCredentials::new(secret, cluster, ActiveFormat::default()),
            connect,
            tuning,
        }
    }

    fn client(
        &self,
        address: &NodeAddress,
    ) -> JoinRpcClient<InterceptedService<Channel, RpcCredentials>> {
        // Join requests are rare, so each one uses a new connection.
        let channel = self.connect.channel(address, &endpoint(&self.tuning));
        JoinRpcClient::with_interceptor(channel, self.credentials.clone())
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES)
    }

    pub(crate) async fn greet(
        &self,
        address: &NodeAddress,
        greeting: JoinGreeting,
    ) -> Result<GreetingResponse, Status> {
        within(TIMEOUT, self.client(address).greet(greeting)).await
    }

    pub(crate) async fn invite(
        &self,
        address: &NodeAddress,
        invitation: Invitation,
    ) -> Result<InvitationResponse, Status> {
        within(TIMEOUT, self.client(address).invite(invitation)).await
    }

    pub(crate) async fn join(
        &self,
        address: &NodeAddress,
        request: JoinRequest,
    ) -> Result<JoinResponse, Status> {
        within(TIMEOUT * 5, self.client(address).join(request)).await
    }
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let response = tokio::time::timeout(limit, call).await;
    Ok(response.map_err(|_| Status::deadline_exceeded("the request timed out"))??.into_inner())
}

/// Returns the rejection that `status` represents, or `None` if a retry may succeed.
pub(crate) fn rejection(status: &Status) -> Option<JoinRejection> {
    match status.code() {
        Code::Unauthenticated => Some(JoinRejection::OtherKey),
        Code::Unavailable if status.message().contains(OTHER_KEY) => Some(JoinRejection::OtherKey),
        Code::FailedPrecondition if status.message().starts_with(FORMAT_MISMATCH) => {
            Some(JoinRejection::OtherFormat(status.message().to_owned()))
        }
        Code::InvalidArgument => Some(JoinRejection::OtherFormat(status.message().to_owned())),
        _ => None,
    }
}

const TIMEOUT: Duration = Duration::from_secs(2);

/// The size limit for requests and responses.
const MESSAGE_BYTES: usize = 64 << 10;
