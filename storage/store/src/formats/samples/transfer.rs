//! Samples of the state and the changes of transfers.

use holdline_model::{
    Charge, ChargedParty, Dismissal, Link, Notice, Presentation, Refer, Referral, Transfer,
    TransferKind, Transfers,
};

use super::*;

const LEG: LegId = LegId::Outbound(1);
const REFER: Refer = Refer { cseq: 4, is_subscribed: true };
const NOTICE: Notice = Notice { request: LOCAL_REQUEST, status: 180 };

pub(super) fn presentation() -> Presentation {
    Presentation {
        is_withheld: true,
        diverted_by: Some("sip:d@h".into()),
        forwarded_caller: Some("+1".into()),
    }
}

fn charge() -> Charge {
    Charge {
        kind: TransferKind::Transfer,
        tenant: "acme".into(),
        trunk: "t2".into(),
        source: addr(5080),
        call_id: "y".to_owned(),
        from: "sip:b@h".to_owned(),
        to: "sip:e@h".to_owned(),
        demand: demand(),
        decision: Some(terms().decision),
        max_duration: terms().max_duration,
        order: Some(7),
        fallback: Some(holdline_model::Fallback { index: 1, cancels: true }),
        is_at_tenant: true,
    }
}

pub(super) fn transfer() -> Transfer {
    Transfer { leg: LEG, refer: Some(REFER), charge: Some(charge()) }
}

pub(super) fn transfers() -> Transfers {
    let outcome = Some(200);
    let notice = Some(NOTICE);
    let party = ChargedParty {
        charge: charge(),
        tried: 2..4,
        retries: vec![5],
        spare: vec![target()],
        child: Some(Box::new(holdline_model::ChildCall {
            number: 3,
            from: "+4930555".to_owned(),
            to: "user:e".to_owned(),
            callback: super::script::program().callback,
            has_rung: true,
            sip_call_id: Some("z".to_owned()),
            headers: vec![("X-Agent".to_owned(), "7".to_owned())],
        })),
        started_at: Millis(2_500),
        epoch: Epoch(5),
        answer: Some((3, Millis(2_900))),
        is_active: true,
    };
    Transfers {
        first_callee: Some(LEG),
        referral: Some(Referral {
            leg: LEG,
            refer: REFER,
            outcome,
            notice,
            notified: 100,
            is_open: true,
        }),
        charged: vec![party],
        links: vec![LegId::Outbound(4)],
        dismissal: Some(Dismissal::After(900)),
        callee_left_at: Some(Millis(2_900)),
    }
}

pub(super) fn changes() -> [(&'static str, CallChange); 4] {
    let side = Side::Caller;
    let offer = "v=0".into();
    let answer_by = Millis(9_000);
    let link = Link { side, target: target(), dialog: dialog(), offer, answer_by };
    [
        ("notify", CallChange::Notify(NOTICE)),
        ("notified", CallChange::Notified(200)),
        ("left", CallChange::Left(LEG)),
        ("link", CallChange::Link(Box::new(link))),
    ]
}
