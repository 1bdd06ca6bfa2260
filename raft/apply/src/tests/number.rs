use holdline_model::number::*;
use holdline_model::{Rejection, State as _};

use super::*;

const fn id(change: u64, index: u32) -> PageId {
    PageId { change, index }
}

impl Cluster {
    fn numbers(&mut self, command: NumberCommand) -> Result<(), Rejection> {
        self.run(&Command::Numbers(Box::new(command))).entry().unwrap().map(drop)
    }

    fn stage_page(&mut self, id: PageId) -> Result<(), Rejection> {
        let assignment = Some(("acme", vec![NumberTarget::Trunk("a".into())]));
        let edit = NumberEdit { range: "+4930555".parse().unwrap(), assignment };
        let page = (*NumberTable::default().edited(&[edit], |_| id).pages()[0].1).clone();
        self.numbers(NumberCommand::Stage { id, page, at: Millis(0) })
    }

    fn activate(&mut self, version: u64, change: u64, pages: &[PageId]) -> Result<(), Rejection> {
        let pages = pages.iter().map(|id| PageRun::Staged(id.index)).collect();
        self.numbers(NumberCommand::Activate(NumberActivation { version, change, pages }))
    }

    fn stored_pages(&self) -> Vec<Vec<u8>> {
        self.state.scan_keyed::<NumberPage>(&[], 99).unwrap().into_iter().map(|row| row.0).collect()
    }
}

#[test]
fn only_a_completely_staged_change_to_the_current_version_is_activated() {
    let mut cluster = Cluster::new();
    let missing = Err(Rejection::NumbersNotStaged);
    assert_eq!(cluster.stage_page(id(1, 1)), missing);
    for page in [id(1, 0), id(1, 0), id(2, 0)] {
        assert_eq!(cluster.stage_page(page), Ok(()));
    }
    assert_eq!(cluster.activate(1, 1, &[id(1, 0), id(1, 1)]), missing);
    assert_eq!(cluster.activate(1, 1, &[id(1, 0), id(1, 0)]), missing, "a page twice");
    assert_eq!(cluster.state.keyed::<NumberIndex>(&[]).unwrap(), None);
    assert_eq!(cluster.activate(1, 1, &[id(1, 0)]), Ok(()));
    assert_eq!(cluster.activate(1, 1, &[id(1, 0)]), Ok(()), "a retry");
    assert_eq!(cluster.activate(1, 2, &[id(2, 0)]), Err(Rejection::NumbersChanged));
    assert_eq!(cluster.stage_page(id(2, 1)), Ok(()));
    assert_eq!(cluster.activate(2, 2, &[id(2, 1)]), Ok(()));
    assert_eq!(cluster.stored_pages(), [id(2, 1).key()], "unused pages are removed");
    assert_eq!(cluster.state.scan_keyed::<StagedNumbers>(&[], 9).unwrap(), []);
}

#[test]
fn a_discard_removes_staged_pages_but_never_an_active_one() {
    let mut cluster = Cluster::new();
    for page in [id(1, 0), id(1, 1), id(2, 0)] {
        cluster.stage_page(page).unwrap();
    }
    cluster.activate(1, 1, &[id(1, 1)]).unwrap();
    // Late copies of the commands that staged the active change.
    cluster.stage_page(id(1, 0)).unwrap();
    cluster.stage_page(id(1, 1)).unwrap();
    for change in [1, 2] {
        cluster.numbers(NumberCommand::Discard { change }).unwrap();
    }
    assert_eq!(cluster.stored_pages(), [id(1, 1).key()]);
    assert_eq!(cluster.activate(2, 2, &[id(2, 0)]), Err(Rejection::NumbersNotStaged));
}

#[test]
fn malformed_pages_and_too_many_unfinished_changes_are_rejected() {
    let mut cluster = Cluster::new();
    let empty = NumberCommand::Stage { id: id(0, 0), page: NumberPage::default(), at: Millis(0) };
    assert!(cluster.numbers(empty).is_err());
    let staged = (0..99).filter(|change| cluster.stage_page(id(*change, 0)).is_ok());
    assert_eq!(staged.count(), MAX_STAGED_CHANGES);
}

#[test]
fn an_activation_keeps_the_pages_that_it_names_by_position() {
    let mut cluster = Cluster::new();
    let first = [id(1, 0), id(1, 1), id(1, 2)];
    for page in first.into_iter().chain([id(2, 0)]) {
        cluster.stage_page(page).unwrap();
    }
    cluster.activate(1, 1, &first).unwrap();
    let mut activate = |last| {
        let pages = vec![PageRun::Kept(0..1), PageRun::Staged(0), PageRun::Kept(last)];
        cluster.numbers(NumberCommand::Activate(NumberActivation { version: 2, change: 2, pages }))
    };
    assert_eq!(activate(0..1), Err(Rejection::NumbersNotStaged));
    assert_eq!(activate(2..4), Err(Rejection::NumbersNotStaged));
    assert_eq!(activate(2..3), Ok(()));
    let index = cluster.state.keyed::<NumberIndex>(&[]).unwrap().unwrap();
    assert_eq!(index.pages, [id(1, 0), id(2, 0), id(1, 2)]);
    assert_eq!(cluster.stored_pages(), [id(1, 0), id(1, 2), id(2, 0)].map(PageId::key));
}

#[test]
fn a_claim_outlasts_further_pages_and_ends_with_its_change_or_its_proposer() {
    let mut cluster = Cluster::new();
    let claim = || NumberCommand::Claim { change: 1, at: Millis(0) };
    let is_waited_for = |cluster: &Cluster, now| {
        let all = cluster.state.scan_keyed::<StagedNumbers>(&[], 9).unwrap();
        all.iter().any(|(_, staged)| staged.goes_first(Millis(now)))
    };
    cluster.stage_page(id(1, 0)).unwrap();
    assert!(!is_waited_for(&cluster, 0));
    cluster.numbers(claim()).unwrap();
    cluster.stage_page(id(1, 1)).unwrap();
    assert!(is_waited_for(&cluster, 9_999) && !is_waited_for(&cluster, 10_000));
    cluster.activate(1, 1, &[id(1, 1)]).unwrap();
    assert_eq!(cluster.numbers(claim()), Err(Rejection::NumbersNotStaged), "a late copy");
    assert!(!is_waited_for(&cluster, 0));
}
