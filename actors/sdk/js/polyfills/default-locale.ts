// Formats numbers and dates for code that never names a locale or an option. The results are those of the polyfills of Intl.
import { define } from "../runtime/hooks.ts";
import "./locale-of-arrays.ts";

const DECIMALS_MAX = 3;
const OPTIONS = { locale: "en", calendar: "gregory", numberingSystem: "latn", timeZone: "UTC" };

function refuseArguments(args: unknown[]): void {
  if (args.some((given) => given !== undefined))
    throw new RangeError('the build has included no locales: add "weft": { "locales": ["en"] } to package.json');
}

const grouped = (whole: bigint): string => `${whole}`.replace(/\B(?=(\d{3})+$)/g, ",");

function numberText(value: number): string {
  const sign = value < 0 || Object.is(value, -0) ? "-" : "";
  if (!Number.isFinite(value)) return Number.isNaN(value) ? "NaN" : `${sign}∞`;

  // Rounding applies to the shortest decimal form, so 1.0005 rounds up.
  const [mantissa, exponent] = Math.abs(value).toExponential().replace(".", "").split("e");
  const shift = Number(exponent) - mantissa.length + 1 + DECIMALS_MAX;
  const scale = 10n ** BigInt(Math.abs(shift));
  const units = shift >= 0 ? BigInt(mantissa) * scale : (BigInt(mantissa) + scale / 2n) / scale;

  const one = 10n ** BigInt(DECIMALS_MAX);
  const decimals = `.${`${units % one}`.padStart(DECIMALS_MAX, "0")}`.replace(/\.?0*$/, "");
  return sign + grouped(units / one) + decimals;
}

function dateText(date: Date): string {
  const year = date.getUTCFullYear();
  return `${date.getUTCMonth() + 1}/${date.getUTCDate()}/${year > 0 ? year : 1 - year}`;
}

function timeText(date: Date): string {
  const hours = date.getUTCHours();
  const rest = [date.getUTCMinutes(), date.getUTCSeconds()].map((part) => `${part}`.padStart(2, "0"));
  return `${[hours % 12 || 12, ...rest].join(":")} ${hours < 12 ? "AM" : "PM"}`;
}

function defineFormat<T>(owner: object, name: string, format: (value: T) => string): void {
  define(owner, name, function (this: T, ...args: unknown[]) {
    refuseArguments(args);
    return format(this);
  });
}

const ifValid = (format: (date: Date) => string) => (date: Date) =>
  Number.isNaN(date.getTime()) ? "Invalid Date" : format(date);
const dateAndTimeText = (date: Date): string => `${dateText(date)}, ${timeText(date)}`;

defineFormat(Number.prototype, "toLocaleString", (value: number) => numberText(Number(value)));
defineFormat(BigInt.prototype, "toLocaleString", (value: bigint) => grouped(BigInt(value)));
defineFormat(Date.prototype, "toLocaleString", ifValid(dateAndTimeText));
defineFormat(Date.prototype, "toLocaleDateString", ifValid(dateText));
defineFormat(Date.prototype, "toLocaleTimeString", ifValid(timeText));

function DateTimeFormat(...args: unknown[]): object {
  refuseArguments(args);
  return { resolvedOptions: () => ({ ...OPTIONS, year: "numeric", month: "numeric", day: "numeric" }) };
}
define(globalThis, "Intl", { DateTimeFormat });
