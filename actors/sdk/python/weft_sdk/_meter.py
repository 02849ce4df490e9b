"""The meter that `opentelemetry-api` uses unless the app registers a provider.

Each measurement goes to the host at once, so an invocation that fails loses none.
"""

import bisect
import contextlib
import sys
from typing import Any

# The import of this module installs `_tracer`, so `_tracer` must not be the first to import it.
import opentelemetry.trace  # noqa: F401
from componentize_py_types import Err
from opentelemetry.metrics._internal import instrument as instruments
from wit_world.imports import otel_metrics as host
from wit_world.imports import otel_types as types
from wit_world.imports.wall_clock import Datetime

from weft_boot import image

from ._tracer import SCOPE, pairs, plain

# OpenTelemetry's default bounds for histograms.
_BOUNDS = (0, 5, 10, 25, 50, 75, 100, 250, 500, 750, 1000, 2500, 5000, 7500, 10000)
# The host uses no times of measurements.
_TIME = Datetime(0, 0)


class _Instrument:
    """Stands behind one of the API's proxies until the app registers a provider."""

    def __init__(self, proxy: Any) -> None:
        self._proxy = proxy

    def _data(self, value: float, attributes: list[Any]) -> Any:
        number, delta = host.MetricNumber_F64(value), host.Temporality.DELTA
        if isinstance(self._proxy, instruments.Histogram):
            bounds = [
                float(bound) for bound in getattr(self._proxy, "_explicit_bucket_boundaries_advisory", None) or _BOUNDS
            ]
            counts = [0] * (len(bounds) + 1)
            counts[bisect.bisect_left(bounds, value)] = 1
            point = host.HistogramDataPoint(attributes, 1, bounds, counts, None, None, number, [])
            return host.MetricData_F64Histogram(host.Histogram([point], _TIME, _TIME, delta))
        if isinstance(self._proxy, instruments.Counter | instruments.UpDownCounter):
            points, rises = [host.SumDataPoint(attributes, number, [])], isinstance(self._proxy, instruments.Counter)
            return host.MetricData_F64Sum(host.Sum(points, _TIME, _TIME, delta, rises))
        return host.MetricData_F64Gauge(host.Gauge([host.GaugeDataPoint(attributes, number, [])], None, _TIME))

    def record(self, amount: float, attributes: Any = None, context: object = None) -> None:
        name = plain(self._proxy._name)
        if image.is_building:
            reason = f"top-level code runs during the build, so its value of the metric {name} is dropped"
            return print(f"warning: {reason}", file=sys.stderr)
        metric = host.Metric(name, "", plain(self._proxy._unit), self._data(float(amount), pairs(attributes)))
        # The host logs why it drops a measurement.
        with contextlib.suppress(Err):
            host.export(host.ResourceMetrics(types.Resource([], None), [host.ScopeMetrics(SCOPE, [metric])]))

    add = set = record


def install() -> None:
    """Gives each of the API's proxies an instrument, which the API replaces if the app registers a provider."""
    kind: Any = instruments._ProxyInstrument
    initialize = kind.__init__

    def with_instrument(proxy: Any, *args: Any, **options: Any) -> None:
        initialize(proxy, *args, **options)
        proxy._real_instrument = _Instrument(proxy)
        if isinstance(proxy, instruments.Asynchronous):
            reason = f"nothing reads the observable metric {vars(proxy)['_name']}, because no code runs between calls"
            print(f"warning: {reason}: use a gauge", file=sys.stderr)

    kind.__init__ = with_instrument
