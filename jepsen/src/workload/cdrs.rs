//! A CDR consumer that keeps its cursor and reads each page from a different node.

use std::time::Duration;

use holdline_api as api;
use holdline_api::CdrsQuery;
use holdline_cluster_tests::cluster::Admin;

use crate::fact::CdrPageFact;
use crate::history::Recorder;

/// Polling interval when a page is not full.
const PAUSE: Duration = Duration::from_millis(400);
/// CDRs per page.
const PAGE: usize = 50;

/// Reads the CDRs that follow `cursor` until `last` is true and no node has any more.
pub async fn consume(
    admins: Vec<(u64, Admin)>,
    recorder: Recorder,
    mut cursor: Option<String>,
    last: tokio::sync::watch::Receiver<bool>,
) {
    let mut empty_since_last = 0;
    for (node, admin) in admins.iter().cycle() {
        let no_more = *last.borrow();
        let query = CdrsQuery { limit: Some(PAGE), cursor: cursor.clone(), ..Default::default() };
        if let Ok(page) = admin.fetch(api::list_cdrs(&query)).await {
            let ids: Vec<String> = page.items.into_iter().map(|cdr| cdr.id.to_string()).collect();
            empty_since_last = if no_more && ids.is_empty() { empty_since_last + 1 } else { 0 };
            if let Some(newest) = ids.last() {
                let page = CdrPageFact { node: *node, after: cursor.take(), ids: ids.clone() };
                recorder.fact("consumer", "cdr-page", &page);
                cursor = Some(newest.clone());
            }
            // At a high rate no page is empty, and reading without a pause would take a whole core.
            if ids.len() == PAGE {
                continue;
            }
        }
        // Each node has returned an empty page.
        if empty_since_last >= admins.len() {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
