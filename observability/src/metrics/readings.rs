//! Numbers that parts of a host report at each collection. Owns the bound on their series.

use std::collections::BTreeMap;
use std::time::SystemTime;

use super::instrument::Histogram;
use super::latency::Latency;
use super::snapshot::{Description, Family, Point, PointValue};

/// The most series of a metric, unless its row in the catalog has another limit. The first that are reported count.
pub(super) const SERIES_MAX: usize = 2_048;
/// The maximum number of series of a histogram. It is lower because each series renders to 27 lines.
const HISTOGRAMS_MAX: usize = 512;

/// The numbers of one collection.
pub struct Readings {
    since: SystemTime,
    families: BTreeMap<&'static str, Family>,
}

impl Readings {
    pub(super) fn new(since: SystemTime) -> Self {
        Self {
            since,
            families: BTreeMap::new(),
        }
    }

    /// Reports a series of a gauge or a counter, with the values of the metric's attributes in their order.
    pub fn add<const N: usize>(&mut self, metric: &'static Description, values: [&str; N], number: u64) {
        self.push(metric, &values, self.since, PointValue::Number(number));
    }

    /// Reports several series of a metric that has one attribute.
    pub fn add_each<'v>(
        &mut self,
        metric: &'static Description,
        series: impl IntoIterator<Item = (&'v str, u64)>,
    ) {
        for (value, number) in series {
            self.add(metric, [value], number);
        }
    }

    /// Reports a histogram, unless it is empty.
    pub(super) fn add_histogram<const N: usize>(
        &mut self,
        metric: &'static Description,
        values: [&str; N],
        histogram: &Histogram,
    ) {
        if let Some(value) = histogram.value() {
            self.push(metric, &values, self.since, PointValue::Histogram(value));
        }
    }

    /// Reports a histogram whose attributes are a name and the outcome.
    pub fn add_latency(&mut self, metric: &'static Description, name: &str, latency: &Latency) {
        for (outcome, value) in latency.values() {
            self.push(
                metric,
                &[name, outcome],
                latency.since,
                PointValue::Histogram(value),
            );
        }
    }

    fn push(
        &mut self,
        description: &'static Description,
        values: &[&str],
        since: SystemTime,
        value: PointValue,
    ) {
        debug_assert_eq!(description.attributes.len(), values.len(), "{}", description.name);
        let family = self.families.entry(description.name).or_insert(Family {
            description,
            points: Vec::new(),
        });
        let len_max = match value {
            PointValue::Number(_) => description.series_max,
            PointValue::Histogram(_) => HISTOGRAMS_MAX,
        };
        if family.points.len() < len_max {
            let pairs = std::iter::zip(description.attributes, values).filter(|(_, value)| !value.is_empty());
            let attributes = pairs.map(|(key, value)| (*key, (*value).into())).collect();
            family.points.push(Point {
                attributes,
                since,
                value,
            });
        }
    }

    pub(super) fn into_families(self) -> impl Iterator<Item = Family> {
        self.families.into_values()
    }
}
