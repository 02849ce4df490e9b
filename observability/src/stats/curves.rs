//! The last hour of the metrics that guests record themselves, for the console's charts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::RETAINED_S;
use crate::HostMetrics;
use crate::metrics::guest::{Measurement, SeriesKey};

/// The most curves on a host, which take up to 12 MB.
const CURVES_MAX: usize = 1_024;
/// When half of all curves are taken, an app with this many gets no further curve, so that other apps have room.
const FAIR_SHARE: usize = 64;

/// How the values of a curve are added up and shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CurveKind {
    Counter,
    UpDownCounter,
    Gauge,
    Histogram,
}

/// The state of a series at the end of a sample. For a counter or a histogram, it is the increase during that sample.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Point {
    pub end: u64,
    /// For a histogram, the sum of its measurements.
    pub value: f64,
    /// For a histogram, the number of its measurements.
    pub count: u64,
}

/// The points of one series, oldest first.
#[derive(Debug, Clone)]
pub struct Curve {
    pub kind: CurveKind,
    pub points: VecDeque<Point>,
    /// The cumulative value and count at the last point.
    total: (f64, u64),
}

/// The curves of a host, by actor and series.
#[derive(Default)]
pub struct Curves {
    all: BTreeMap<(Arc<str>, SeriesKey), Curve>,
    /// The actors of the series that had no room in the last sample.
    omitted: Vec<Arc<str>>,
}

impl Curves {
    /// Ends a sample at `end`, in seconds since 1970.
    pub fn push(&mut self, end: u64, metrics: &HostMetrics) {
        self.push_series(end, metrics.take_guest_news().into_iter());
    }

    fn push_series(&mut self, end: u64, series: impl Iterator<Item = ((Arc<str>, SeriesKey), Measurement)>) {
        let mut taken = BTreeMap::<String, usize>::new();
        self.all.retain(|(actor, _), curve| {
            // A point lies in the future if the clock was set back.
            curve
                .points
                .retain(|point| point.end < end && point.end + RETAINED_S > end);
            *taken.entry(app_of(actor).to_owned()).or_default() += 1;
            !curve.points.is_empty()
        });

        self.omitted.clear();
        for (key, measured) in series {
            if !self.all.contains_key(&key) {
                let of_app = taken.entry(app_of(&key.0).to_owned()).or_default();
                let len_max = if *of_app < FAIR_SHARE {
                    CURVES_MAX
                } else {
                    CURVES_MAX / 2
                };
                if self.all.len() >= len_max {
                    self.omitted.push(key.0);
                    continue;
                }
                *of_app += 1;
            }

            let (kind, total) = read(&measured);
            let curve = self.all.entry(key).or_insert_with(|| Curve::new(kind));
            curve.add(end, kind, total);
        }
    }

    /// Each curve with its actor and its series, sorted by those.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &SeriesKey, &Curve)> {
        self.all
            .iter()
            .map(|((actor, key), curve)| (&**actor, key, curve))
    }

    /// The actor of each series that has no curve, because the host has too many.
    pub fn omitted(&self) -> impl Iterator<Item = &str> {
        self.omitted.iter().map(|actor| &**actor)
    }
}

impl Curve {
    fn new(kind: CurveKind) -> Self {
        Self {
            kind,
            points: VecDeque::new(),
            total: (0.0, 0),
        }
    }

    fn add(&mut self, end: u64, kind: CurveKind, (sum, count): (f64, u64)) {
        if kind != self.kind {
            *self = Self::new(kind);
        }

        // A total that has fallen belongs to a series that has started again.
        let (sum_before, count_before) = match kind {
            CurveKind::Counter if sum >= self.total.0 => self.total,
            CurveKind::Histogram if count >= self.total.1 => self.total,
            _ => (0.0, 0),
        };
        self.total = (sum, count);
        self.points.push_back(Point {
            end,
            value: sum - sum_before,
            count: count - count_before,
        });
    }
}

fn read(measured: &Measurement) -> (CurveKind, (f64, u64)) {
    match measured {
        Measurement::Counter(value) => (CurveKind::Counter, (*value, 0)),
        Measurement::UpDownCounter(value) => (CurveKind::UpDownCounter, (*value, 0)),
        Measurement::Gauge(value) => (CurveKind::Gauge, (*value, 0)),
        Measurement::Histogram { counts, sum, .. } => {
            let count = counts.iter().copied().fold(0, u64::saturating_add);
            (CurveKind::Histogram, (*sum, count))
        }
    }
}

fn app_of(actor: &str) -> &str {
    actor.rsplit_once('/').map_or(actor, |(app, _)| app)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(actor: &str, name: &str) -> (Arc<str>, SeriesKey) {
        (actor.into(), SeriesKey::new(name, "", Vec::new()).unwrap())
    }

    #[test]
    fn counters_have_their_increase_across_a_restart_and_gauges_their_value() {
        let mut curves = Curves::default();
        for (end, total) in [(10, 5.0), (20, 8.0), (30, 2.0)] {
            let series = [
                (key("a/a/a", "counter"), Measurement::Counter(total)),
                (key("a/a/a", "gauge"), Measurement::Gauge(total)),
            ];
            curves.push_series(end, series.into_iter());
        }

        let values = |curve: &Curve| Vec::from_iter(curve.points.iter().map(|point| point.value));
        let all = Vec::from_iter(curves.iter().map(|(_, _, curve)| values(curve)));
        assert_eq!(all, [[5.0, 3.0, 2.0], [5.0, 8.0, 2.0]]);

        curves.push_series(30 + RETAINED_S, [].into_iter());
        assert_eq!(curves.iter().count(), 0);
    }

    #[test]
    fn app_with_many_series_leaves_room_for_another_app() {
        let greedy = (0..CURVES_MAX).map(|number| key("a/greedy/a", &format!("n{number}")));
        let series = greedy.chain([key("a/other/a", "n")]);
        let mut curves = Curves::default();
        curves.push_series(10, series.map(|key| (key, Measurement::Gauge(1.0))));

        assert_eq!(curves.iter().last().unwrap().0, "a/other/a");
        assert_eq!(curves.omitted().count(), CURVES_MAX / 2);
    }
}
