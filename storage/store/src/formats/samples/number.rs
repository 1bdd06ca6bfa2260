//! Samples of the commands for the number table, which contain a page.

use holdline_model::number::*;
use holdline_model::{Command, Millis};

pub(super) fn commands() -> [(&'static str, Command); 4] {
    let id = PageId { change: 7, index: 2 };
    let assignment = Some(("acme", NumberTarget::parse_list("pbx:a@h +4917012").unwrap()));
    let edit = NumberEdit { range: "+4930555XX".parse().unwrap(), assignment };
    let page = (*NumberTable::default().edited(&[edit], |_| id).pages()[0].1).clone();
    let pages = vec![PageRun::Kept(0..4), PageRun::Staged(2)];
    let activation = NumberActivation { version: 3, change: 7, pages };
    [
        ("stage_numbers", NumberCommand::Stage { id, page, at: Millis(5) }),
        ("activate_numbers", NumberCommand::Activate(activation)),
        ("discard_numbers", NumberCommand::Discard { change: 7 }),
        ("claim_numbers", NumberCommand::Claim { change: 7, at: Millis(5) }),
    ]
    .map(|(name, command)| (name, Command::Numbers(Box::new(command))))
}
