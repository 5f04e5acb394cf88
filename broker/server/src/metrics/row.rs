//! One row of a table of metrics.

use metrics::Unit;

/// The kind of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A number that only grows.
    Counter,
    /// A number that rises and falls.
    Gauge,
    /// A distribution.
    Histogram,
}

/// One metric, as listed in the documentation.
#[derive(Debug, Clone, Copy)]
pub struct Metric {
    /// The metric's name.
    pub name: &'static str,
    /// Counter, gauge or histogram.
    pub kind: Kind,
    /// The metric's unit.
    pub unit: Unit,
    /// The metric's labels, separated by commas.
    pub labels: &'static str,
    /// The metric's help text.
    pub doc: &'static str,
}

/// Defines a constant with the name of each metric, and the table `METRICS`.
macro_rules! rows {
    ($($constant:ident = $name:literal, $kind:ident, $unit:ident, $labels:literal, $doc:literal;)*) => {
        $(#[doc = $doc] pub const $constant: &str = $name;)*

        /// The metrics of this module.
        pub const METRICS: &[$crate::metrics::Metric] = &[$($crate::metrics::Metric {
            name: $name,
            kind: $crate::metrics::Kind::$kind,
            unit: ::metrics::Unit::$unit,
            labels: $labels,
            doc: $doc,
        }),*];
    };
}

pub(super) use rows;
