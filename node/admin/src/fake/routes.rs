//! Route tests of the fake cluster: every call goes to one trunk.

use std::net::SocketAddr;

use async_trait::async_trait;
use holdline_call::{RouteExplanation, TestedCall};
use holdline_model::{Flow, Target};

use super::Fake;
use crate::cluster_api::{ClusterApiError, RouteApi};

#[async_trait]
impl RouteApi for Fake {
    async fn test_route(&self, call: TestedCall) -> Result<RouteExplanation, ClusterApiError> {
        let local = SocketAddr::from(([127, 0, 0, 1], 5060));
        let target = Target::new("carrier-a".into(), Flow::udp(local, local), call.to);
        let targets = vec![(target, vec![format!("From: <{}>", call.from)])];
        Ok(RouteExplanation { targets, ..RouteExplanation::default() })
    }
}
