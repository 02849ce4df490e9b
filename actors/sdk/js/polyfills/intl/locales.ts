// Connects the polyfills of Intl, which tools/intl.js has imported before this file.
import { define } from "../../runtime/hooks.ts";
import "../locale-of-arrays.ts";

type Locales = Intl.LocalesArgument;
type Format = { new (locales?: Locales, options?: object): object };

/** The locales have a narrow space before `AM` and `PM`, where Node.js and browsers write an ordinary space. */
const spaced = (text: string): string => text.replaceAll("\u202f", " ");

function useOrdinarySpaces(dates: object): void {
  const format = Object.getOwnPropertyDescriptor(dates, "format")?.get;
  Object.defineProperty(dates, "format", {
    get() {
      const bound = format?.call(this);
      return (date?: Date) => spaced(bound(date));
    },
  });

  for (const name of ["formatRange", "formatRangeToParts", "formatToParts"]) {
    const method = Reflect.get(dates, name);
    define(dates, name, function (this: unknown, ...args: unknown[]) {
      const result: string | { value: string }[] = method.apply(this, args);
      return typeof result === "string" ? spaced(result) : result.map((one) => ({ ...one, value: spaced(one.value) }));
    });
  }
}

/** The polyfill would give the dates of the Gregorian calendar in place of any other. */
function checkCalendar([locale]: string[], options?: { calendar?: string }): void {
  const ofLanguage = /^(fa|lrc|mzn|ps|th)\b|-AF\b|-IR\b/.test(locale) ? "its own" : "gregory";
  const calendar = options?.calendar ?? /-ca-(\w+)/.exec(locale)?.[1] ?? ofLanguage;
  if (calendar !== "gregory" && calendar !== "iso8601")
    throw new RangeError(`only the Gregorian calendar is available: pass \`calendar: "gregory"\` for ${locale}`);
}

/**
 * The polyfills would silently use another locale in place of one that the build has not included. This function makes
 * that an error. `included` maps each locale that the app may use to the locale whose data it needs.
 */
export function requireLocales(included: Record<string, string>): void {
  function checked(locales: Locales): string[] {
    // Programs write "default" as if it were a keyword. It is an unknown language, for which Node.js uses its own.
    const wanted = [locales ?? []]
      .flat()
      .map(String)
      .filter((locale) => locale !== "default");
    const find = (locale: string) => {
      const [base, extension] = locale.toLowerCase().split("-u-");
      return included[base] && included[base] + (extension ? `-u-${extension}` : "");
    };
    const found = (wanted.length > 0 ? wanted : ["en"]).map(find).filter(Boolean);
    if (found.length > 0) return found;
    throw new RangeError(
      `the build has not included the locale ${wanted[0]}: add it to "weft": { "locales": [] } in package.json`,
    );
  }
  const formats = Intl as unknown as Record<string, Format | undefined>;
  if (formats.DateTimeFormat) useOrdinarySpaces(formats.DateTimeFormat.prototype);
  for (const name of ["DateTimeFormat", "ListFormat", "NumberFormat", "PluralRules", "RelativeTimeFormat"]) {
    const format = formats[name];
    if (!format) continue;
    const create = (locales: Locales, options?: object) => {
      if (name === "DateTimeFormat") checkCalendar(checked(locales), options);
      return new format(checked(locales), options);
    };
    const proxy = new Proxy(format, {
      construct: (_, [locales, options]) => create(locales, options),
      apply: (_, __, [locales, options]) => create(locales, options),
    });
    define(Intl, name, proxy);
  }
  const methods: [object, string, string][] = [
    [Number.prototype, "toLocaleString", "NumberFormat"],
    [BigInt.prototype, "toLocaleString", "NumberFormat"],
    [Date.prototype, "toLocaleString", "DateTimeFormat"],
    [Date.prototype, "toLocaleDateString", "DateTimeFormat"],
    [Date.prototype, "toLocaleTimeString", "DateTimeFormat"],
  ];
  for (const [owner, name] of methods.filter(([, , format]) => formats[format])) {
    const method = Reflect.get(owner, name);
    define(owner, name, function (this: unknown, locales: Locales, options?: object) {
      if (typeof this === "bigint") return new Intl.NumberFormat(locales, options).format(this);
      if (owner === Date.prototype) checkCalendar(checked(locales), options);
      const text = method.call(this, checked(locales), options);
      return owner === Date.prototype ? spaced(text) : text;
    });
  }
}
