// The meter provider that `@opentelemetry/api` uses unless the app registers another. Each measurement goes to the host at once, so
// an invocation that fails loses none.
import { hooks } from "../runtime/hooks.ts";
import { type Attributes, type Instrument, sendMeasurement } from "../runtime/wasi/telemetry.ts";

interface Options {
  unit?: string;
  advice?: { explicitBucketBoundaries?: number[] };
}

/** OpenTelemetry's default bounds for histograms. */
const BOUNDS = [0, 5, 10, 25, 50, 75, 100, 250, 500, 750, 1000, 2500, 5000, 7500, 10000];

const creator = (kind: Instrument["kind"], method: string) => (name: string, options?: Options) => {
  const bounds = options?.advice?.explicitBucketBoundaries ?? BOUNDS;
  const instrument = { name: `${name}`, unit: `${options?.unit ?? ""}`, kind, bounds };
  return {
    [method](value: number, attributes?: Attributes): void {
      if (!hooks.isBuilding || hooks.isWarming) sendMeasurement(instrument, Number(value), attributes ?? {});
      else console.warn(`warning: top-level code runs during the build, so its value of the metric ${name} is dropped`);
    },
  };
};

function observable(name: string): object {
  console.warn(`warning: nothing reads the observable metric ${name}, because no code runs between calls: use a gauge`);
  return { addCallback() {}, removeCallback() {} };
}

const meter = {
  createCounter: creator("counter", "add"),
  createUpDownCounter: creator("up-down-counter", "add"),
  createGauge: creator("gauge", "record"),
  createHistogram: creator("histogram", "record"),
  createObservableCounter: observable,
  createObservableUpDownCounter: observable,
  createObservableGauge: observable,
  addBatchObservableCallback(): void {},
  removeBatchObservableCallback(): void {},
};

export const provider = { getMeter: (): object => meter };

hooks.warmers.push(() => meter.createCounter("warm").add(1, { text: "a" }));
