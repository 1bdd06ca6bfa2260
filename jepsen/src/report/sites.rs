//! The table that `make regions` prints: what callers, callees and the bill saw at each site.

use std::collections::BTreeMap;

use comfy_table::{CellAlignment, Table, presets};
use holdline_check::{ACK, ANSWER, Call, released};

use super::ms;
use crate::checker::Calls;
use crate::checker::sites::silences;
use crate::fact::{Aborted, CdrsSeen, Final, Run};
use crate::history::History;

/// The calls of a run, and when a node first listed the CDR of each.
struct Observed {
    calls: Calls,
    billed_at: BTreeMap<String, u64>,
}

/// A label, and the function that computes a cell from the calls of one site.
type Row = (&'static str, fn(&Observed, &[&Call]) -> String);

/// A heading, the phase of the calls below it, and their rows.
const SECTIONS: [(&str, &str, &[Row]); 4] = [
    (
        "Established calls",
        "established",
        &[
            ("callers moved by re-INVITE", |seen, calls| moved(seen, calls, 0)),
            ("callees moved by re-INVITE", |seen, calls| moved(seen, calls, 1)),
            ("dropped by the switch", |_, calls| count(calls, Call::is_dropped)),
            ("BYE reached the other party", |_, calls| slowest(calls, Call::bye_delay)),
            ("with exactly one CDR", |_, calls| count(calls, |call| call.bills.len() == 1)),
            ("largest billing error", |_, calls| billing_error(calls)),
        ],
    ),
    (
        "Calls hung up as the fault began",
        "gap",
        &[
            ("both parties know", |_, calls| slowest(calls, Call::bye_delay)),
            ("CDR written", |seen, calls| {
                slowest(calls, |call| {
                    Some(seen.billed_at.get(&call.number)?.saturating_sub(call.hung_up()?))
                })
            }),
            ("largest billing error", |_, calls| billing_error(calls)),
        ],
    ),
    (
        "Calls ringing as the fault began",
        "ringing",
        &[
            ("connected", |_, calls| count(calls, |call| call.connected().is_some())),
            ("callee released instead", |_, calls| {
                count(calls, |call| {
                    call.connected().is_none() && call.callees.last().and_then(released).is_some()
                })
            }),
            ("billed without connecting", |_, calls| {
                count(calls, |call| call.connected().is_none() && call.billed_ms() > 0)
            }),
        ],
    ),
    (
        "Attempts to place a new call",
        "new",
        &[
            ("connected (answer takes 0.7 s)", |_, calls| {
                slowest(calls, |call| Some(call.connected()? - call.placed()?))
            }),
            ("rejected with 503", |_, calls| {
                count(calls, |call| matches!(call.response(), Some((503, _))))
            }),
            ("never connected, at any site", |seen, calls| {
                let connected =
                    || seen.calls.history.calls.values().filter(|call| call.connected().is_some());
                let is_failed = |call: &Call| {
                    call.plan.first_attempt.is_none()
                        && call.connected().is_none()
                        && !connected()
                            .any(|retry| retry.plan.first_attempt.as_ref() == Some(&call.number))
                };
                count(calls, is_failed)
            }),
        ],
    ),
];

/// Renders the table. It is empty for an aborted run, whose history is incomplete.
#[must_use]
pub fn sites(history: &History) -> String {
    if Aborted::of(history).is_some() {
        return String::new();
    }
    let mut billed_at = BTreeMap::new();
    for (op, CdrsSeen { numbers }) in history.facts("cdr-seen") {
        for number in numbers {
            billed_at.entry(number).or_insert(ms(op.time));
        }
    }
    let seen = Observed { calls: Calls::of(history), billed_at };
    let sites = 1..=Run::of(history).unwrap_or_default().nodes;
    let mut table = Table::new();
    let mut add = |label: &str, cell: &dyn Fn(u64) -> String| {
        table.add_row([label.to_owned()].into_iter().chain(sites.clone().map(cell)));
    };
    add("", &|site| {
        let mark = if seen.calls.incidents_at(site).next().is_some() { " (fault)" } else { "" };
        format!("site {site}{mark}")
    });
    for (heading, phase, rows) in SECTIONS {
        let cell = |site: u64, of: fn(&Observed, &[&Call]) -> String| {
            let facts =
                seen.calls.facts.values().filter(|fact| fact.via == site && fact.phase == phase);
            let calls = facts.filter_map(|fact| seen.calls.history.calls.get(&fact.number));
            let calls: Vec<&Call> = calls.collect();
            if calls.is_empty() { "-".to_owned() } else { of(&seen, &calls) }
        };
        add(heading, &|site| cell(site, |_, calls| calls.len().to_string()));
        for (label, of) in rows {
            add(&format!("  {label}"), &|site| cell(site, *of));
        }
    }
    add("Longest silence to OPTIONS", &|site| {
        seconds(silences(history, site).iter().map(|(from, until)| until - from).max().unwrap_or(0))
    });
    add("Calls still active at the end", &|site| {
        let last = history.facts::<Final>("final").find(|(_, last)| last.node == site);
        last.map_or_else(|| "-".to_owned(), |(_, last)| last.active_calls.to_string())
    });
    table.load_style(presets::NOTHING);
    table
        .column_iter_mut()
        .skip(1)
        .for_each(|column| column.set_cell_alignment(CellAlignment::Right));
    format!("{}\n", table.trim_fmt())
}

fn count(calls: &[&Call], is_counted: impl Fn(&Call) -> bool) -> String {
    calls.iter().filter(|call| is_counted(call)).count().to_string()
}

/// Formats the number of calls that have a delay, and the longest delay.
fn slowest(calls: &[&Call], delay: impl Fn(&Call) -> Option<u64>) -> String {
    let delays: Vec<u64> = calls.iter().filter_map(|call| delay(call)).collect();
    let longest = delays.iter().max();
    longest.map_or_else(
        || "0".to_owned(),
        |delay| format!("{} within {}", delays.len(), seconds(*delay)),
    )
}

/// Formats how long after the last loss of a site the caller (0) or the callee (1) had moved. If no
/// site was lost, it measures from the start of the fault.
fn moved(seen: &Observed, calls: &[&Call], end: usize) -> String {
    let incidents = &seen.calls.history.incidents;
    let fault =
        incidents.last_loss().or_else(|| incidents.iter().find(|incident| incident.site.is_some()));
    slowest(calls, |call| {
        let events = &call.ends()?[end].events;
        let lost = fault?.from;
        let accepted = events
            .iter()
            .skip_while(|event| event.kind != ACK)
            .skip_while(|event| event.kind != ANSWER);
        let acks: Vec<u64> = accepted
            .filter(|event| event.kind == ACK && !event.repeat)
            .map(|event| event.at)
            .collect();
        // A leg that moved before a second loss needs to move again only if it went to that site.
        Some(acks.iter().find(|at| **at >= lost).or(acks.last())?.saturating_sub(lost))
    })
}

fn billing_error(calls: &[&Call]) -> String {
    let errors = calls.iter().filter_map(|call| call.overbilled_ms());
    errors.max_by_key(|error| error.abs()).map_or_else(
        || "-".to_owned(),
        |error| format!("{}{}", if error < 0 { '-' } else { '+' }, seconds(error.unsigned_abs())),
    )
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", std::time::Duration::from_millis(ms).as_secs_f64())
}
