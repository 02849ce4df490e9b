// Checks the Grafana dashboards against the types in @grafana/schema. Its version is that of the Compose file's Grafana.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import ts from "typescript";

const FOLDER = "../../dashboards";
/** The keys that the Prometheus data source adds to an annotation. They are not part of Grafana's schema. */
const PROMETHEUS_KEYS = ["expr", "step", "titleFormat", "useValueForTime"];

/** @param {string} folder */
const optionsOf = (folder) =>
  `import("../node_modules/@grafana/schema/dist/types/raw/composable/${folder}/panelcfg/x/types.gen").Options`;
/** The type of the options of each kind of panel. @type {Record<string, string>} */
const OPTIONS = {
  stat: optionsOf("stat"),
  table: optionsOf("table"),
  timeseries: optionsOf("timeseries"),
};
/** In JSON, an enum is a string. Every key is optional, because Grafana supplies defaults. */
const JSON_TYPE = `type Json<T> = T extends string ? \`\${T}\`
  : T extends (infer Item)[] ? Json<Item>[]
  : T extends object ? { [Key in keyof T]?: Json<T[Key]> } : T;`;

/** Returns the type errors in these dashboards. @param {any[]} dashboards */
function errorsOf(dashboards) {
  /** @type {[type: string, value: unknown][]} */
  const values = [];
  for (const dashboard of structuredClone(dashboards)) {
    for (const annotation of dashboard.annotations.list) for (const key of PROMETHEUS_KEYS) delete annotation[key];
    values.push([`import("@grafana/schema").Dashboard`, dashboard]);
    for (const { type, options = {} } of dashboard.panels) values.push([OPTIONS[type], options]);
  }
  const lines = values.map(([type, value], at) => `export const v${at}: Json<${type}> = ${JSON.stringify(value)};`);
  const settings = { strict: true, noEmit: true, skipLibCheck: true, module: ts.ModuleKind.Preserve, types: [] };
  const [file, host] = [resolve("dashboards-as-values.ts"), ts.createCompilerHost(settings)];
  host.readFile = (name) => (name === file ? [JSON_TYPE, ...lines].join("\n") : ts.sys.readFile(name));
  const errors = ts.getPreEmitDiagnostics(ts.createProgram([file], settings, host));
  return errors.map(({ messageText }) => ts.flattenDiagnosticMessageText(messageText, "\n"));
}

const dashboards = readdirSync(FOLDER).map((name) => JSON.parse(readFileSync(`${FOLDER}/${name}`, "utf8")));
assert.deepEqual(errorsOf(dashboards), []);

// The check must find an unknown key, a wrong value, and a wrong option of a panel.
const [key, value, option] = [0, 1, 2].map(() => structuredClone(dashboards[0]));
key.panels[0].gridPos.width = 1;
value.panels[0].fieldConfig.defaults.thresholds.mode = "absolut";
option.panels[0].options.graphMode = "never";
assert.match(errorsOf([key, value, option]).join("\n"), /width.*absolut.*never/s);

const { devDependencies } = JSON.parse(readFileSync("../package.json", "utf8"));
assert(readFileSync("../../stack/compose.yaml", "utf8").includes(`grafana:${devDependencies["@grafana/schema"]}\n`));
