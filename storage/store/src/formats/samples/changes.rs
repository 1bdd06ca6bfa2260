//! A sample of every call change.

use super::*;

pub(super) fn changes() -> Vec<(&'static str, CallChange)> {
    let Admission { tenant, trunk, from, to, call_id, branch, from_tag, cseq, flow, .. } =
        call(call_id(7, 1), Phase::Inviting).admission;
    let invite = Bytes::from_static(b"INVITE");
    let (targets, answer_by) = (vec![target()], Millis(61_000));
    let admit = Admit {
        tenant,
        trunk,
        from,
        to,
        call_id,
        branch,
        from_tag,
        cseq,
        flow,
        invite,
        targets,
        answer_by,
        demand: demand(),
        timer: SessionTimer::Off,
        advertised: node(2).listeners,
        signing_key: identifier_key().for_call(super::call_id(7, 1)),
        redirect: Some(Bytes::from_static(b"302")),
        terms: Some(terms().into()),
        utc_offset: holdline_model::UtcOffset(0),
    };
    let response = Bytes::from_static(b"200");
    let answer = CalleeAnswer {
        attempt: 1,
        response: response.clone(),
        caller: dialog(),
        callee: dialog(),
        end_by: None,
        session_by: None,
    };
    let fail = Fail {
        attempt: 1,
        by: HangupBy::Switch,
        cause: cause(),
        disposition: Disposition::Busy,
        response: response.clone(),
        late_answer: Some(Box::new(dialog())),
    };
    let end = End {
        by: HangupBy::Admin,
        cause: cause(),
        ack_timed_out: true,
        bye_caller: true,
        bye_callee: false,
        bye_cseq: Some(9),
        caller_cseq: 10,
        callee_cseq: 11,
    };
    vec![
        ("admit", CallChange::Admit(Box::new(admit))),
        ("attempt", CallChange::Attempt(Box::new(attempt()))),
        ("early", CallChange::Early(early(response))),
        ("cancel", CallChange::Cancel(Cancel { cause: CancelCause::Admin })),
        ("answer", CallChange::Answer(Box::new(answer))),
        ("ack_seen", CallChange::AckSeen(AckSeen { ack: Bytes::from_static(b"ACK") })),
        ("fail", CallChange::Fail(Box::new(fail))),
        ("end", CallChange::End(end)),
    ]
    .into_iter()
    .chain(session_changes())
    .chain(branch_changes())
    .collect()
}

fn attempt() -> Attempt {
    Attempt { index: 1, targets: vec![target()], best: Some(Box::new(best())) }
}

const fn early(response: Bytes) -> Early {
    Early { attempt: 1, status: 183, response, rseq: Some(5) }
}

fn branch_changes() -> Vec<(&'static str, CallChange)> {
    let over = BranchFailed { attempt: 2, best: Some(best()) };
    vec![
        ("branch_over", CallChange::BranchFailed(Box::new(over))),
        ("merged", CallChange::Merged(77)),
        ("verified", CallChange::Verified(holdline_model::Millis(3000))),
        ("settled", CallChange::BranchesCanceled),
        ("asked", CallChange::LocalRequest(LocalRequest { to: Side::Callee, cseq: 7, seen: 5 })),
    ]
}

fn session_changes() -> Vec<(&'static str, CallChange)> {
    let (from, cseq, flow) = (Side::Callee, 22, dialog().flow);
    let request = Bytes::from_static(b"INVITE");
    let (caller_target, callee_target) = (Some(new_target()), None);
    let reinviting = Reinviting { from, cseq, flow, request: request.clone() };
    let reinvited = Reinvited {
        from,
        cseq,
        flow,
        request,
        status: 200,
        response: Bytes::from_static(b"200"),
        caller_target: caller_target.clone(),
        callee_target: None,
        session_by: Some(Millis(9000)),
    };
    let session_by = None;
    let updated = Updated { from, cseq, caller_target, callee_target, session_by };
    let ack = Bytes::from_static(b"ACK");
    vec![
        ("reinviting", CallChange::Reinviting(Box::new(reinviting))),
        ("reinvited", CallChange::Reinvited(Box::new(reinvited))),
        ("reinvite_acked", CallChange::ReinviteAcked(AckSeen { ack })),
        ("updated", CallChange::Updated(Box::new(updated))),
        ("counted", CallChange::CseqAdvanced(CseqAdvanced { from, cseq })),
        ("pracked", CallChange::Pracked(Pracked { rseq: 2 })),
    ]
}
