//! Traffic patterns, such as `tenant=acme rate=100/s for=60s, tenant=trial rate=5/s from=10s
//! for=50s`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::{IpAddr, Ipv4Addr};

use holdline_model::Name;
use holdline_model::limit::{Operation, Rate};
use serde::Deserialize;

use super::OfferedRequest;

/// A set of concurrent flows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoadPattern {
    flows: Vec<Flow>,
}

/// Requests that arrive at a constant rate.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Flow {
    template: OfferedRequest,
    /// Number of consecutive source addresses that the requests rotate through.
    sources: u32,
    /// Billionths of a request per millisecond.
    rate: u64,
    for_ms: u64,
}

/// An invalid traffic pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PatternError {
    #[error("flow {flow}: {why}")]
    Flow {
        /// Position of the flow, starting at 1.
        flow: usize,
        why: String,
    },
    #[error("the pattern has no flows; an example is 'tenant=acme rate=100/s for=60s'")]
    Empty,
    #[error(
        "the pattern has {count} requests, but at most {max} can be simulated; lower the rate or the duration"
    )]
    TooMany { count: u128, max: u128 },
}

/// A flow as the user writes it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct FlowSpec {
    rate: Rate,
    #[serde(rename = "for")]
    duration: String,
    from: Option<String>,
    hold: Option<String>,
    operation: Option<Operation>,
    #[serde(default)]
    pop: Name,
    #[serde(default)]
    tenant: Name,
    #[serde(default)]
    trunk: Name,
    trunk_out: Option<Name>,
    source: Option<IpAddr>,
    sources: Option<u32>,
    #[serde(default)]
    caller: Name,
    #[serde(default)]
    called: Name,
}

impl LoadPattern {
    /// Parses comma-separated flows.
    pub(crate) fn from_line(line: &str) -> Result<Self, PatternError> {
        let texts = line.split(',').map(str::trim).filter(|text| !text.is_empty());
        let mut flows = Vec::new();
        for (flow, text) in (1..).zip(texts) {
            flows.push(read(text).map_err(|why| PatternError::Flow { flow, why })?);
        }
        if flows.is_empty() {
            return Err(PatternError::Empty);
        }
        let count = flows.iter().map(Flow::count).sum();
        if count > MAX_REQUESTS {
            return Err(PatternError::TooMany { count, max: MAX_REQUESTS });
        }
        Ok(Self { flows })
    }

    /// Returns the end time of the last flow, in milliseconds.
    pub(crate) fn span_ms(&self) -> u64 {
        self.flows.iter().map(|flow| flow.template.at_ms + flow.for_ms).max().unwrap_or(0)
    }

    /// Returns all requests ordered by time, and by flow for equal times.
    pub(crate) fn offers(&self) -> impl Iterator<Item = OfferedRequest> + '_ {
        let mut next: BinaryHeap<Reverse<(u64, usize, u64)>> = (0..self.flows.len())
            .filter_map(|flow| Some(Reverse((self.flows.get(flow)?.at_ms(0)?, flow, 0))))
            .collect();
        std::iter::from_fn(move || {
            let Reverse((at_ms, flow, number)) = next.pop()?;
            let one = self.flows.get(flow)?;
            if let Some(later) = one.at_ms(number + 1) {
                next.push(Reverse((later, flow, number + 1)));
            }
            let source = nth(one.template.source, number % u64::from(one.sources));
            Some(OfferedRequest { at_ms, source, ..one.template.clone() })
        })
    }
}

impl Flow {
    fn count(&self) -> u128 {
        u128::from(self.rate) * u128::from(self.for_ms) / BILLION
    }

    /// Returns the arrival time of request `number` (from 0), or `None` if the flow has ended by
    /// then.
    fn at_ms(&self, number: u64) -> Option<u64> {
        let after = u128::from(number) * BILLION / u128::from(self.rate);
        let after = u64::try_from(after).ok().filter(|after| *after < self.for_ms)?;
        Some(self.template.at_ms + after)
    }
}

fn read(text: &str) -> Result<Flow, String> {
    let mut table = toml::Table::new();
    for pair in text.split_whitespace() {
        let (key, value) = pair
            .split_once('=')
            .ok_or_else(|| format!("\"{pair}\" is not of the form key=value"))?;
        let number = value.parse().ok().filter(|_| key == "sources");
        table.insert(key.to_owned(), number.map_or_else(|| value.into(), toml::Value::Integer));
    }
    let spec: FlowSpec =
        table.try_into().map_err(|error: toml::de::Error| error.message().replace('\n', " "))?;
    let Rate::Absolute(rate) = spec.rate else {
        return Err(format!(
            "the rate {} is a percentage; use an absolute rate such as 100/s",
            spec.rate
        ));
    };
    let span = |key: &str, text: Option<&str>| match text {
        None => Ok(0),
        Some(text) => span_ms(text).ok_or_else(|| {
            format!("{key} is \"{text}\"; expected a duration such as 90s, 5min or 250ms")
        }),
    };
    let for_ms = span("for", Some(&spec.duration))?;
    if rate == 0 || for_ms == 0 {
        return Err("the flow has no requests because rate or for is 0".to_owned());
    }
    let sources = spec.sources.unwrap_or(1);
    if sources == 0 {
        return Err("sources is 0; it must be at least 1".to_owned());
    }
    let template = OfferedRequest {
        at_ms: span("from", spec.from.as_deref())?,
        operation: spec.operation.unwrap_or(Operation::Invite),
        pop: spec.pop,
        tenant: spec.tenant,
        trunk: spec.trunk,
        trunk_out: spec.trunk_out,
        source: spec.source.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
        caller: spec.caller,
        called: spec.called,
        hold_ms: span("hold", spec.hold.as_deref())?,
    };
    Ok(Flow { template, sources, rate, for_ms })
}

/// Parses a duration of at most one year, such as `90s`, into milliseconds.
fn span_ms(text: &str) -> Option<u64> {
    let duration = holdline_model::duration::parse(text)?;
    u64::try_from(duration.as_millis()).ok().filter(|ms| *ms <= YEAR_MS)
}

/// Returns the address `number` places after `first`.
fn nth(first: IpAddr, number: u64) -> IpAddr {
    match first {
        IpAddr::V4(first) => {
            let number = u32::try_from(number).unwrap_or(u32::MAX);
            IpAddr::V4(u32::from(first).wrapping_add(number).into())
        }
        IpAddr::V6(first) => IpAddr::V6(u128::from(first).wrapping_add(number.into()).into()),
    }
}

const BILLION: u128 = 1_000_000_000;

const YEAR_MS: u64 = 366 * 24 * 3_600_000;

/// Maximum number of requests in a simulation. They take a few minutes to run.
const MAX_REQUESTS: u128 = 50_000_000;
