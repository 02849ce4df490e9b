//! Turns counters and histograms into their increases since the last export that the receiver has accepted.
//!
//! Up-down counters stay cumulative, as OpenTelemetry specifies for the preference `delta`.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest as Request;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::number_data_point::Value;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, HistogramDataPoint, Metric, NumberDataPoint,
};
use prost::Message;

use super::ledger::NO_VALUE;

/// Cumulative points, by the hashes of their series.
#[derive(Default)]
pub(super) struct Totals {
    counters: HashMap<u64, NumberDataPoint>,
    histograms: HashMap<u64, HistogramDataPoint>,
}

#[derive(Default)]
pub(super) struct Deltas {
    hasher: RandomState,
    delivered: Totals,
}

impl Deltas {
    /// Converts a request that the ledger has completed. Pass the result to [`Self::confirm`] after its delivery.
    pub(super) fn convert(&mut self, request: &mut Request) -> Totals {
        let mut totals = Totals::default();
        for resource in &mut request.resource_metrics {
            let owner = self
                .hasher
                .hash_one(resource.resource.as_ref().map(Message::encode_to_vec));
            for scope in &mut resource.scope_metrics {
                scope
                    .metrics
                    .retain_mut(|metric| self.convert_metric(owner, metric, &mut totals));
            }
        }
        totals
    }

    pub(super) fn confirm(&mut self, totals: Totals) {
        self.delivered.counters.extend(totals.counters);
        self.delivered.histograms.extend(totals.histograms);
    }

    /// Returns whether the metric still has points. A point that ends its series is dropped, and the series is forgotten.
    fn convert_metric(&mut self, owner: u64, metric: &mut Metric, totals: &mut Totals) -> bool {
        let key_of = |attributes: &[KeyValue]| {
            self.hasher.hash_one((
                owner,
                &metric.name,
                Vec::from_iter(attributes.iter().map(Message::encode_to_vec)),
            ))
        };
        macro_rules! convert {
            ($data:ident, $kind:ident, $subtract:ident) => {{
                $data.aggregation_temporality = AggregationTemporality::Delta as i32;
                $data.data_points.retain_mut(|point| {
                    let key = key_of(&point.attributes);
                    if point.flags == NO_VALUE {
                        self.delivered.$kind.remove(&key);
                        return false;
                    }

                    totals.$kind.insert(key, point.clone());
                    if let Some(before) = self.delivered.$kind.get(&key) {
                        if before.start_time_unix_nano == point.start_time_unix_nano {
                            $subtract(point, before);
                        }
                        point.start_time_unix_nano = before.time_unix_nano;
                    }
                    true
                });
                !$data.data_points.is_empty()
            }};
        }

        match &mut metric.data {
            Some(Data::Sum(sum)) if sum.is_monotonic => convert!(sum, counters, subtract_counter),
            Some(Data::Histogram(histogram)) => convert!(histogram, histograms, subtract_histogram),
            _ => true,
        }
    }
}

fn subtract_counter(point: &mut NumberDataPoint, before: &NumberDataPoint) {
    match (&mut point.value, before.value) {
        (Some(Value::AsInt(now)), Some(Value::AsInt(before))) => *now = now.saturating_sub(before),
        (Some(Value::AsDouble(now)), Some(Value::AsDouble(before))) => *now -= before,
        _ => {}
    }
}

fn subtract_histogram(point: &mut HistogramDataPoint, before: &HistogramDataPoint) {
    let increases = std::iter::zip(&point.bucket_counts, &before.bucket_counts)
        .map(|(now, before)| now.checked_sub(*before));
    // A histogram that has shrunk or has other bounds was reset.
    let Some(increases) = increases
        .collect::<Option<_>>()
        .filter(|_| point.explicit_bounds == before.explicit_bounds)
    else {
        return;
    };

    point.bucket_counts = increases;
    point.count = point.count.saturating_sub(before.count);
    point.sum = point.sum.zip(before.sum).map(|(now, before)| now - before);
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::metrics::v1::{Histogram, Sum};

    use super::*;

    /// A counter and a histogram with the same count.
    fn metrics(
        temporality: AggregationTemporality,
        [start_time_unix_nano, time_unix_nano, count]: [u64; 3],
    ) -> [Metric; 2] {
        let aggregation_temporality = temporality as i32;
        let number = NumberDataPoint {
            start_time_unix_nano,
            time_unix_nano,
            value: Some(Value::AsInt(count as i64)),
            ..Default::default()
        };
        let buckets = HistogramDataPoint {
            start_time_unix_nano,
            time_unix_nano,
            count,
            sum: Some(count as f64),
            bucket_counts: vec![count],
            ..Default::default()
        };

        [
            Data::Sum(Sum {
                data_points: vec![number],
                aggregation_temporality,
                is_monotonic: true,
            }),
            Data::Histogram(Histogram {
                data_points: vec![buckets],
                aggregation_temporality,
            }),
        ]
        .map(|data| Metric {
            data: Some(data),
            ..Metric::default()
        })
    }

    #[test]
    fn increases_lose_nothing_to_a_failed_export_or_a_reset() {
        let mut deltas = Deltas::default();
        for (total, is_delivered, increase) in [
            ([0, 1, 5], true, [0, 1, 5]),
            ([0, 2, 7], false, [1, 2, 2]),
            ([0, 3, 8], true, [1, 3, 3]),
            ([3, 4, 9], true, [3, 4, 9]),
            ([3, 5, 9], true, [4, 5, 0]),
        ] {
            let mut sent = metrics(AggregationTemporality::Cumulative, total);
            let mut totals = Totals::default();
            for metric in &mut sent {
                deltas.convert_metric(0, metric, &mut totals);
            }

            assert_eq!(sent, metrics(AggregationTemporality::Delta, increase));
            if is_delivered {
                deltas.confirm(totals);
            }
        }
    }
}
