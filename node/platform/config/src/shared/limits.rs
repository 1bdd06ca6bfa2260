//! `[limits]`, `[emergency]` and `[retention]`: the sections that the replicated state machine
//! enforces. `holdline_limit` validates the limits against each other.

use std::collections::BTreeMap;
use std::time::Duration;

use holdline_model::limit::{
    Borrow, ClassConfig, ConcurrentConfig, Dimension, LimitAction, LimitConfig, Match, Operation,
    PerKeyConfig, Rate, Tokens,
};
use holdline_model::limits::{DEFAULT_CDR_KEEP_MS, MIN_CDR_KEEP_MS};
use holdline_model::{Millis, duration};

use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, Type, keys, ty};

const OPERATIONS: [(Operation, &str); 6] = [
    (Operation::Invite, "The cost of a new call."),
    (Operation::Register, "The cost of an authenticated REGISTER."),
    (Operation::Options, "The cost of an OPTIONS request outside a dialog."),
    (Operation::Message, "The cost of a MESSAGE request."),
    (Operation::Subscribe, "The cost of a SUBSCRIBE, NOTIFY or PUBLISH request outside a dialog."),
    (Operation::Api, "The cost of a management API request."),
];

/// The limits and the CDR retention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quotas {
    /// The limits, including the emergency numbers.
    pub limits: LimitConfig,
    /// How long CDRs are kept. 0 means forever.
    pub cdr_keep_ms: u64,
}

pub(super) fn read(table: &Table<'_>, emergency: &[String]) -> Option<LimitConfig> {
    let mut limits = LimitConfig { emergency: emergency.to_vec(), ..LimitConfig::default() };
    keys! { table:
        /// The default response code for rejected requests: 503 or 429.
        status: status() => limits.status;
        /// The cost of each operation in tokens. An operation other than `invite` is limited only if
        /// it is listed here or a class names it in `match.operation`.
        cost: ty::table(read_costs), or_default();
        /// A class in a hierarchical token bucket (HTB). Classes without a parent are the roots of
        /// separate trees, and a request must pass all trees.
        class: ty::tables(read_class), or_default();
        /// A rate limit for calls with a separate token bucket for each value of `by`, such as each
        /// source address.
        per_key: ty::tables(read_per_key), or_default();
        /// A concurrent call limit. A call skips an outbound trunk that has reached its limit.
        concurrent: ty::tables(read_concurrent), or_default();
    }
    let limits = LimitConfig { cost, class, per_key, concurrent, ..limits };
    if table.is_valid()
        && let Err(conflict) = holdline_limit::check(&limits)
    {
        // The first quoted word of the message is the name of the limit at fault.
        let message = conflict.to_string();
        let name = message.split('"').nth(1);
        let key = ["class", "per_key", "concurrent"].into_iter().find_map(|list| {
            let index = table.names(list).iter().position(|listed| Some(*listed) == name)?;
            Some(format!("{list}.{index}"))
        });
        table.error(&key.unwrap_or_default(), invalid(&message, "see docs/concepts/limits.md"));
    }
    Some(limits)
}

fn read_costs(table: &Table<'_>) -> Option<BTreeMap<Operation, Tokens>> {
    let costs = OPERATIONS.into_iter().filter_map(|(operation, description)| {
        Some((operation, table.key(operation.as_str(), tokens(), description).defaults_to("`1`")?))
    });
    Some(costs.collect())
}

fn read_class(table: &Table<'_>) -> Option<ClassConfig> {
    let lenders =
        [("parent", Borrow::Parent), ("sibling", Borrow::Sibling), ("never", Borrow::Never)];
    let actions = [
        ("reject", LimitAction::Reject),
        ("delay", LimitAction::Delay),
        ("mark", LimitAction::Mark),
    ];
    keys! { table:
        /// The name, unique among all limits.
        name: ty::string(), required();
        /// The parent class. A request belongs to the first child that it matches.
        parent: ty::string();
        /// The guaranteed rate. It includes the assured rates of the children.
        assured: rate(), defaults_to("`\"0/s\"`");
        /// The bucket size, including the bursts of the children.
        burst: tokens(), required();
        /// The maximum rate, including borrowed tokens.
        ceiling: rate(), defaults_to("the parent's ceiling");
        /// The maximum burst, including borrowed tokens.
        ceiling_burst: tokens(), defaults_to("2 × `burst`, or `burst` without an assured rate");
        /// How far an operation may overdraw the bucket.
        debt: tokens(), defaults_to("`0`");
        /// Where the class borrows when its own tokens are spent. `sibling` uses only the unused
        /// tokens of the parent and the siblings. `parent` also uses what the parent can borrow.
        borrow: ty::choice(lenders), or(Borrow::default());
        /// Classes with a lower value borrow first.
        priority: ty::int(0..=255), or(0);
        /// The class's share of borrowed tokens among siblings of the same priority.
        weight: ty::int(1..=1_000_000), or(1);
        /// What to do with a request when no tokens are left: `reject` it, `delay` it for up to
        /// `max_wait_ms`, or admit it and `mark` it with a header.
        action: ty::choice(actions), or(LimitAction::default());
        /// The response code for rejected requests: 503 or 429.
        status: status(), defaults_to("`limits.status`");
        /// The maximum delay. Required with `action = "delay"`.
        max_wait_ms: ty::int(0..=30_000), or(0);
        /// The header that `action = "mark"` adds to the INVITE, written as `"Name: value"`.
        mark: ty::string(), defaults_to("`X-Limit:` and the name");
        /// Selects the requests that the limit applies to. A request must match every list that is
        /// not empty.
        r#match: ty::table(read_match), or_default();
    }
    Some(ClassConfig {
        name: name?,
        parent,
        matches: r#match,
        assured: assured.unwrap_or_default(),
        burst: burst?,
        ceiling,
        ceiling_burst,
        debt: debt.unwrap_or_default(),
        borrow,
        priority,
        weight,
        action,
        status,
        max_wait_ms,
        mark,
    })
}

fn read_per_key(table: &Table<'_>) -> Option<PerKeyConfig> {
    let actions = [("reject", LimitAction::Reject), ("mark", LimitAction::Mark)];
    keys! { table:
        /// The name, unique among all limits.
        name: ty::string(), required();
        /// The attribute that selects the bucket. `trunk_out` is valid only in concurrent call limits.
        by: dimension(), required();
        /// The refill rate of each bucket. A percentage is not allowed.
        rate: rate(), required();
        /// The size of each bucket.
        burst: tokens(), required();
        /// How far a call may overdraw a bucket.
        debt: tokens(), defaults_to("`0`");
        /// What to do with a call when its bucket is empty: `reject` it, or admit it and `mark` it
        /// with a header.
        action: ty::choice(actions), or(LimitAction::default());
        /// The response code for rejected calls: 503 or 429.
        status: status(), defaults_to("`limits.status`");
        /// The header that `action = "mark"` adds to the INVITE, written as `"Name: value"`.
        mark: ty::string(), defaults_to("`X-Limit:` and the name");
        /// Selects the calls that the limit applies to.
        r#match: ty::table(read_match), or_default();
    }
    Some(PerKeyConfig {
        name: name?,
        matches: r#match,
        by: by?,
        rate: rate?,
        burst: burst?,
        debt: debt.unwrap_or_default(),
        action,
        status,
        mark,
    })
}

fn read_concurrent(table: &Table<'_>) -> Option<ConcurrentConfig> {
    keys! { table:
        /// The name, unique among all limits.
        name: ty::string(), required();
        /// The maximum number of concurrent calls.
        calls: ty::int(0..=u32::MAX.into()), required();
        /// Count separately for each value of this attribute. `trunk` is the trunk that a call comes
        /// from, and `trunk_out` the one that it goes to.
        by: dimension(), defaults_to("one count for all matching calls");
        /// The response code for rejected calls: 503 or 429.
        status: status(), defaults_to("`limits.status`");
        /// Selects the calls that are counted.
        r#match: ty::table(read_match), or_default();
    }
    Some(ConcurrentConfig { name: name?, matches: r#match, by, calls: calls?, status })
}

fn read_match(table: &Table<'_>) -> Option<Match> {
    let operations = OPERATIONS.map(|(operation, _)| (operation.as_str(), operation));
    let mut matches = Match::default();
    keys! { table:
        /// The kinds of request.
        operation: ty::list(ty::choice(operations)) => matches.operation;
        /// The PoPs at which the request arrives.
        pop: ty::list(ty::string()) => matches.pop;
        /// The tenants that the request belongs to.
        tenant: ty::list(ty::string()) => matches.tenant;
        /// The trunks that the request comes from.
        trunk: ty::list(ty::string()) => matches.trunk;
        /// The trunks that the call goes to. Valid only in concurrent call limits.
        trunk_out: ty::list(ty::string()) => matches.trunk_out;
        /// The source addresses, as CIDR prefixes such as `"192.0.2.0/24"`.
        source: ty::list(ty::string()) => matches.source;
        /// Prefixes of the calling number.
        caller: ty::list(ty::string()) => matches.caller;
        /// Prefixes of the called number.
        callee: ty::list(ty::string()) => matches.called;
    }
    Some(matches)
}

fn rate() -> impl Type<Output = Rate> {
    ty::parsed("rate")
}

fn tokens() -> impl Type<Output = Tokens> {
    ty::parsed("tokens")
}

fn status() -> impl Type<Output = u16> {
    ty::LimitStatus
}

fn dimension() -> impl Type<Output = Dimension> {
    use Dimension::{Called, Caller, Pop, Source, Tenant, Trunk, TrunkOut};
    ty::choice(
        [Pop, Tenant, Trunk, TrunkOut, Source, Caller, Called]
            .map(|dimension| (dimension.as_str(), dimension)),
    )
}

pub(super) fn read_emergency(table: &Table<'_>) -> Option<Vec<String>> {
    let pattern = ty::text("number pattern", |text| {
        let checked = text.parse::<holdline_model::NumberPattern>().map(|_| text.to_owned());
        checked
            .map_err(|_| crate::error::is_not(text, "a number pattern", "use the form 110 or 116*"))
    });
    keys! { table:
        /// Called numbers that make a call an emergency call, as they are after the inbound rules.
        /// 112, 911 and `urn:service:sos` always do.
        numbers: ty::list(pattern), or_default();
    }
    Some(numbers)
}

/// Returns the CDR retention in milliseconds, or 0 for `forever`.
pub(super) fn read_retention(table: &Table<'_>) -> Option<u64> {
    let parse = |text: &str| match text {
        "forever" => Ok(0),
        _ => parse_retention(text).map(|time| Millis::from(time).0),
    };
    let default = format!("`\"{}\"`", format_retention(DEFAULT_CDR_KEEP_MS));
    keys! { table:
        /// How long call detail records (CDRs) are kept. Older records are deleted permanently.
        cdrs: ty::text("duration or `\"forever\"`", parse), defaults_to(&default);
    }
    if let Some(short) = cdrs.filter(|ms| (1..ty::DAY_MS).contains(ms)) {
        let time = format_retention(short);
        table.warn(format!("retention.cdrs is only {time}: check that the unit is right"));
    }
    Some(cdrs.unwrap_or(DEFAULT_CDR_KEEP_MS))
}

/// Parses a retention time of at least one minute.
pub(super) fn parse_retention(text: &str) -> Result<Duration, InvalidValue> {
    // `m` is read as minutes. If it was meant as months, that would delete records.
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit.eq_ignore_ascii_case("m")) {
        let problem = format!("the unit in {text:?} could mean minutes or months");
        return Err(invalid(problem, "write \"min\" or \"months\""));
    }
    let time = duration::parse(text);
    time.filter(|time| (MIN_CDR_KEEP_MS.into()..=ty::MAX.into()).contains(&time.as_millis()))
        .ok_or_else(|| {
            is_not(
                text,
                "a duration of at least one minute",
                "use the form \"90d\", \"36h\" or \"30min\"",
            )
        })
}

/// Formats a CDR retention in a form that is accepted as input: minutes are `min`, never `m`.
#[must_use]
pub fn format_retention(ms: u64) -> String {
    let text = duration::format(Duration::from_millis(ms));
    match text.split_once('m') {
        Some((minutes, rest)) if !rest.starts_with('s') => format!("{minutes}min{rest}"),
        _ => text,
    }
}
