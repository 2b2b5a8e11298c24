//! Declares the metrics of a component in one table, and reports those that are read at each scrape.
//!
//! Names leave out the prefix `annulus_node`, which the registry adds.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;

/// Declares a struct of metrics, whose clones share their values.
///
/// Each field is `name: Type as "metric"`, then optionally `in Unit`, and `= value` for types without a default. Its doc
/// comment, of one line, is the metric's help. The struct gets `Default`, and `registered`, which also adds it to a registry.
#[macro_export]
macro_rules! metrics {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $(
                #[doc = $help:literal]
                $seen:vis $field:ident: $kind:ty as $metric:literal $(in $unit:ident)? $(= $first:expr)?,
            )*
        }
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Clone)]
        $visibility struct $name {
            $(#[doc = $help] $seen $field: $kind,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $crate::metrics!(@first $($first)?),)* }
            }
        }

        impl $name {
            /// Creates the metrics, and adds them to a registry.
            $visibility fn registered(registry: &mut ::prometheus_client::registry::Registry) -> Self {
                let metrics = Self::default();
                $(
                    // The registry ends each help with a full stop.
                    let (help, metric) = ($help.trim().trim_end_matches('.'), metrics.$field.clone());
                    $crate::metrics!(@register registry, $metric, help, metric $(, $unit)?);
                )*
                metrics
            }
        }
    };
    (@first) => { Default::default() };
    (@first $first:expr) => { $first };
    (@register $registry:ident, $name:literal, $help:ident, $metric:ident) => {
        $registry.register($name, $help, $metric)
    };
    (@register $registry:ident, $name:literal, $help:ident, $metric:ident, $unit:ident) => {
        $registry.register_with_unit($name, $help, ::prometheus_client::registry::Unit::$unit, $metric)
    };
}

/// Converts a count into the value of a gauge; one that is too large becomes the largest value.
pub fn gauged(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

/// Adds a metric to a scrape.
pub fn report(
    scrape: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    metric: &impl EncodeMetric,
) -> fmt::Result {
    metric.encode(scrape.encode_descriptor(name, help, None, metric.metric_type())?)
}

/// Adds a gauge without labels to a scrape.
pub fn report_gauge(
    scrape: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: impl EncodeGaugeValue,
) -> fmt::Result {
    report(scrape, name, help, &ConstGauge::new(value))
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::histogram::Histogram;
    use prometheus_client::registry::Registry;

    metrics! {
        struct Example {
            /// Things that happened.
            things: Counter as "things",
            /// How long they took.
            took: Histogram as "thing" in Seconds = Histogram::new([1.0]),
        }
    }

    #[test]
    fn a_field_is_scraped_under_its_name_with_its_comment_as_help() {
        let (mut registry, mut text) = (Registry::default(), String::new());
        let example = Example::registered(&mut registry);
        example.things.inc();
        example.took.observe(0.5);
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            "# HELP things Things that happened.",
            "things_total 1",
            "thing_seconds_bucket{le=\"1.0\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
