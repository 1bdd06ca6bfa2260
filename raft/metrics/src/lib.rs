//! The declaration of every metric.
//!
//! Each entry in `catalog.rs` becomes a function that takes the label values and returns a handle,
//! and an item of [`SECTIONS`], from which the `HELP` lines and `docs/reference/metrics.md` are
//! generated. Other crates record metrics only through these functions, so an undeclared metric or
//! a missing label does not compile.
//!
//! ```
//! holdline_metrics::sip_dropped_total("stray_ack").increment(1);
//! ```
//!
//! Each call looks the series up in the recorder. Code that runs for every packet should keep the
//! handle.
//!
//! A metric is declared only if an operator needs it: a test fails unless a dashboard, an alerting
//! rule or a guide uses it. A bounded queue that has no counter of its own counts its overflows in
//! [`queue_overflows_total`].
//!
//! Label values must come from a small set: constants, or names of the platform's resources. Never use
//! tenants, their trunks, phone numbers, addresses or Call-IDs.

mod catalog;
mod task_cpu;

use metrics::{Key, Level, Metadata, with_recorder};

pub use catalog::*;
pub use metrics::{Counter, Gauge, Histogram};
pub use task_cpu::{APPLY_CPU, DISPATCHER_CPU, TaskCpu};

/// A group of related metrics, under one heading of the reference.
#[derive(Clone, Copy, Debug)]
pub struct Section {
    pub title: &'static str,
    pub metrics: &'static [Metric],
}

/// The description of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// The full name. By Prometheus convention, its suffix is the unit.
    pub name: &'static str,
    pub kind: MetricKind,
    pub labels: &'static [&'static str],
    pub help: &'static str,
}

/// The Prometheus type of a metric.
#[derive(Clone, Copy, Debug)]
pub enum MetricKind {
    Counter,
    Gauge,
    /// Holds the upper bounds of the buckets, in ascending order.
    Histogram(&'static [f64]),
}

impl MetricKind {
    /// Returns the name of the type as it appears in a `TYPE` line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram(_) => "histogram",
        }
    }
}

/// Returns all declared metrics.
pub fn all() -> impl Iterator<Item = &'static Metric> {
    SECTIONS.iter().flat_map(|section| section.metrics)
}

/// A handle that the current recorder can create.
trait Register {
    fn register(key: &Key) -> Self;
}

impl Register for Counter {
    fn register(key: &Key) -> Self {
        with_recorder(|recorder| recorder.register_counter(key, &METADATA))
    }
}

impl Register for Gauge {
    fn register(key: &Key) -> Self {
        with_recorder(|recorder| recorder.register_gauge(key, &METADATA))
    }
}

impl Register for Histogram {
    fn register(key: &Key) -> Self {
        with_recorder(|recorder| recorder.register_histogram(key, &METADATA))
    }
}

static METADATA: Metadata<'static> = Metadata::new("holdline", Level::INFO, None);

/// Declares sections of metrics. The name of a metric is `holdline_` plus the name of its function,
/// and its help text is its doc comment.
macro_rules! declare_metrics {
    ($($title:literal {
        $($(#[doc = $help:literal])+ $name:ident($($label:ident),*): $kind:ident $(($buckets:ident))?;)+
    })+) => {
        /// All declared metrics, in the order of the reference.
        pub const SECTIONS: &[Section] = &[$(Section {
            title: $title,
            metrics: &[$(Metric {
                name: declare_metrics!(@name $name),
                kind: MetricKind::$kind $(($buckets))?,
                labels: &[$(stringify!($label)),*],
                help: concat!($($help),+).trim_ascii(),
            }),+],
        }),+];

        $($(
            $(#[doc = $help])+
            pub fn $name($($label: impl Into<SharedString>),*) -> $kind {
                $kind::register(declare_metrics!(@key $name $($label)*))
            }
        )+)+
    };
    (@name $name:ident) => { concat!("holdline_", stringify!($name)) };
    // Without labels the key is static, which saves building and hashing it on every call.
    (@key $name:ident) => {{
        static KEY: Key = Key::from_static_name(declare_metrics!(@name $name));
        &KEY
    }};
    (@key $name:ident $($label:ident)+) => {
        &Key::from_parts(
            declare_metrics!(@name $name),
            vec![$(Label::new(stringify!($label), $label)),+],
        )
    };
}
use declare_metrics;
