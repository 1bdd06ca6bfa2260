//! Prevents the removal of the last member that has certain CDRs. New members need some time to
//! fetch them.

use futures::future::join_all;
use holdline_model::NodeId;
use holdline_storage::CdrRange;
use tokio::time::timeout;

use crate::handle::RaftHandle;
use crate::membership::ChangeError;
use crate::membership::lead::CAUGHT_UP;
use crate::network::peers::Lane;
use crate::status::RaftStatus;

/// Fails if `node` has CDRs that all other members lack. A member that does not respond, or lags
/// far behind, is assumed to have none.
pub(super) async fn check_copies(
    handle: &RaftHandle,
    status: &RaftStatus,
    node: NodeId,
) -> Result<(), ChangeError> {
    let pending = status.members.iter().map(async |(id, member)| {
        let is_near = status.node == *id || status.lag.get(id).is_some_and(|it| *it <= CAUGHT_UP);
        let gaps = if is_near { gaps(handle, *id, member.rpc).await } else { None };
        (*id, gaps.unwrap_or_else(|| vec![CdrRange::ALL]))
    });
    let mut others = join_all(pending).await;
    let own =
        others.iter().position(|(id, _)| *id == node).map(|place| others.swap_remove(place).1);
    let others = others.into_iter().map(|(_, gaps)| gaps);
    match only_copy(&own.unwrap_or_default(), others) {
        Some(records) => Err(ChangeError::HasOnlyCopy { node, records }),
        None => Ok(()),
    }
}

/// Returns the first range that one node has and all others lack, given the gaps of each.
fn only_copy(
    own: &[CdrRange],
    others: impl IntoIterator<Item = Vec<CdrRange>>,
) -> Option<CdrRange> {
    let all = vec![CdrRange::ALL];
    let lacked = others.into_iter().fold(all, |lacked, gaps| CdrRange::common(&lacked, &gaps));
    let with_own = CdrRange::common(&lacked, own);
    lacked.into_iter().find(|records| !with_own.contains(records))
}

async fn gaps(
    handle: &RaftHandle,
    node: NodeId,
    address: std::net::SocketAddr,
) -> Option<Vec<CdrRange>> {
    let peers = &handle.shared.peers;
    if node == peers.node() {
        return Some(handle.shared.reader.cdr_gaps());
    }
    if peers.is_cut(node) {
        return None;
    }
    let mut client = peers.client(address, Lane::Control);
    let response =
        timeout(peers.tuning().append_timeout, client.cdr_gaps(peers.envelope(node, ())));
    Some(response.await.ok()?.ok()?.into_inner())
}

#[cfg(test)]
mod tests {
    use holdline_model::CdrId;

    use super::*;

    #[test]
    fn finds_the_records_that_only_one_member_has() {
        let id = |index| CdrId { index, position: 0 };
        let range = |from, to| CdrRange { from: id(from), to: id(to) };
        let nothing = vec![CdrRange::ALL];
        assert_eq!(
            only_copy(&[], [vec![range(1, 9)], vec![]]),
            None,
            "another member has all of them"
        );
        let others = [vec![range(1, 5), range(7, 9)], vec![range(4, 8)]];
        assert_eq!(only_copy(&[], others.clone()), Some(range(4, 5)));
        assert_eq!(only_copy(&[range(4, 5)], others), Some(range(7, 8)));
        assert_eq!(only_copy(&[], [vec![range(1, 9)], nothing.clone()]), Some(range(1, 9)));
        assert_eq!(
            only_copy(&nothing, [vec![range(1, 9)], nothing.clone()]),
            None,
            "this member lacks them too"
        );
    }
}
