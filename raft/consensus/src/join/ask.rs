//! The client of the join service, for nodes that are known only by address.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_rpc::{ClusterToken, Connect, FORMAT_REFUSED, SpokenFormat, TokenSigner};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::join::service::door_client::DoorClient;
use crate::join::{GreetingAnswer, JoinAnswer, JoinAsk, JoinGreeting, JoinRefusal, OTHER_KEY};
use crate::network::peers::endpoint;
use crate::options::RaftTuning;

/// A client of the join service.
#[derive(Clone, Debug)]
pub struct JoinClient {
    show: TokenSigner,
    connect: Connect,
    tuning: RaftTuning,
}

impl JoinClient {
    /// Returns a client that authenticates with `secret`.
    #[must_use]
    pub fn new(token: &ClusterToken, connect: Connect, tuning: RaftTuning) -> Self {
        Self { show: TokenSigner::new(token, SpokenFormat::default()), connect, tuning }
    }

    fn client(&self, address: SocketAddr) -> DoorClient<InterceptedService<Channel, TokenSigner>> {
        // Join requests are rare, so each one uses a new connection.
        let channel = self.connect.channel(endpoint(address, &self.tuning));
        DoorClient::with_interceptor(channel, self.show.clone())
            .max_decoding_message_size(ANSWER_BYTES)
            .max_encoding_message_size(ANSWER_BYTES)
    }

    pub(super) async fn greet(
        &self,
        address: SocketAddr,
        greeting: JoinGreeting,
    ) -> Result<GreetingAnswer, Status> {
        let mut client = self.client(address);
        let asked = tokio::time::timeout(WITHIN, client.greet(greeting)).await;
        let answered = asked.map_err(|_| Status::deadline_exceeded("the request timed out"))?;
        Ok(answered?.into_inner())
    }

    pub(super) async fn join(
        &self,
        address: SocketAddr,
        ask: JoinAsk,
    ) -> Result<JoinAnswer, Status> {
        let mut client = self.client(address);
        let asked = tokio::time::timeout(WITHIN * 5, client.join(ask)).await;
        let answered = asked.map_err(|_| Status::deadline_exceeded("the request timed out"))?;
        Ok(answered?.into_inner())
    }
}

/// Returns the rejection that `status` represents, or `None` if a retry may succeed.
pub(super) fn refusal(status: &Status) -> Option<JoinRefusal> {
    match status.code() {
        Code::Unauthenticated => Some(JoinRefusal::OtherKey),
        Code::Unavailable if status.message().contains(OTHER_KEY) => Some(JoinRefusal::OtherKey),
        Code::FailedPrecondition if status.message().starts_with(FORMAT_REFUSED) => {
            Some(JoinRefusal::OtherFormat(status.message().to_owned()))
        }
        Code::InvalidArgument => Some(JoinRefusal::OtherFormat(status.message().to_owned())),
        _ => None,
    }
}

const WITHIN: Duration = Duration::from_secs(2);

/// The size limit for requests and responses.
const ANSWER_BYTES: usize = 64 << 10;
