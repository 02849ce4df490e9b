//! Generates `docs/reference/metrics.md` from the catalog.

use std::fmt::Write;

use super::catalog::SECTIONS;
use super::operation::Operation;
use super::snapshot::{Description, Kind};
use super::text::prometheus_name;

const START: &str = "\
# Metrics

Every host serves these at `/metrics` for Prometheus, and exports them over OTLP ([monitoring](../operate/monitoring.md)). Names
follow OpenTelemetry's semantic conventions; names that the conventions do not cover begin with `weft.`. In \
Prometheus, attributes have
underscores for dots, and a histogram has `_bucket`, `_sum` and `_count`. Counters start at zero with the process.

This page is generated from `observability/src/metrics/catalog.rs`.
";

const END: &str = "
`weft.capability` and `weft.operation` have these values. `read` lasts until the first byte can be read, `write` from the last byte until the object is durable. An actor has
series only for the operations and calls that it made.

## Limits on series

| Source of series | Limit | Beyond the limit |
| --- | --- | --- |
| actors of a host | 4,096 | one series with `otel.metric.overflow=\"true\"` |
| histograms of actors | the first 256 actors that are called | one series with `otel.metric.overflow=\"true\"`; counters stay by actor |
| pairs of method and status of an actor | 64 | one series of the actor with `otel.metric.overflow=\"true\"` |
| callees and routes | 64 of each for an actor, 1,024 in all | one series of the actor with `otel.metric.overflow=\"true\"` |
| histograms of providers | the first 256 by name that were used | none |
| conditions, placements, apps, events, sizes of stores | 2,048 series of each metric | none |

From its first call, an actor has a count of every outcome, so that `increase()` sees its first failure.
The series of an actor end when the host no longer serves it; the next actor that is called for the first time takes
their place.
";

/// The whole page.
pub(super) fn page() -> String {
    let mut page = START.to_owned();
    for (title, metrics) in SECTIONS {
        let _ = write!(
            page,
            "\n## {title}\n\n| Metric | Prometheus | Kind | Unit | Attributes | Meaning |\n"
        );
        page.push_str("| --- | --- | --- | --- | --- | --- |\n");
        metrics.iter().for_each(|metric| row(&mut page, metric));
    }
    page.push_str("\n## Operations\n\n| Capability | Operations |\n| --- | --- |\n");
    let capabilities = Operation::ALL.chunk_by(|one, next| one.capability() == next.capability());
    for operations in capabilities {
        let names = operations
            .iter()
            .map(|operation| format!("`{}`", operation.as_str()));
        let names = names.collect::<Vec<_>>().join(", ");
        let _ = writeln!(page, "| `{}` | {names} |", operations[0].capability());
    }
    page + END
}

fn row(page: &mut String, metric: &Description) {
    let kind = match metric.kind {
        Kind::Counter => "counter",
        Kind::UpDownCounter => "up-down counter",
        Kind::Gauge => "gauge",
        Kind::Histogram => "histogram",
    };
    let attributes = metric.attributes.iter().map(|key| format!("`{key}`"));
    let _ = writeln!(
        page,
        "| `{}` | `{}` | {kind} | {} | {} | {} |",
        metric.name,
        prometheus_name(metric),
        metric.unit.as_str(),
        attributes.collect::<Vec<_>>().join(", "),
        metric.help
    );
}
