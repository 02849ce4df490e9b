// All stores, with their places, replicas and backups.

import { findProblems } from "../problems.js";
import { FIGURES, figuresOf, heading, input, matches, named, table, windows, windowS } from "../ui.js";
import { backup, health } from "./apps.js";

/** @type {Record<string, string>} */
const SURVIVES = {
  nothing: "nothing",
  restart: "a restart",
  machine: "the loss of a machine",
  external: "depends on its server",
};

/** @type {View} */
export async function stores(reader) {
  const [{ providers }, stats, problems] = await Promise.all([
    reader.get("/v1/providers"),
    reader.stats(windowS()),
    findProblems(reader),
  ]);
  const rows = providers
    .filter(({ capability, survives }) => survives || ["key-value", "sql", "blob-store"].includes(capability))
    .filter((store) => matches(store.name, store.backend, store.region, store.host))
    .map((store) => ({ ...store, ...figuresOf(stats.providers, store.name) }));
  return [
    heading("Stores", input("Filter stores"), windows()),
    table("stores", rows, [
      ["Store", (row) => named("provider", row.name), "name"],
      ["Backend", (row) => [row.backend, row.host && ` on ${row.host}`], "wide"],
      ["Region", (row) => row.region ?? "–"],
      ["State", (row) => health(row, problems)],
      ["Replicas", (row) => row.replicas ?? "–", "number"],
      ["Survives", (row) => SURVIVES[row.survives ?? ""] ?? "–", "wide"],
      ["Last backup", (row) => backup(row) || "no schedule"],
      ...FIGURES.filter(([title]) => title !== "Calls" && title !== "p50"),
    ]),
  ];
}
