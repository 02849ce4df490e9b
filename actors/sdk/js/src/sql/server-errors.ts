// Makes the errors of statements carry the fields of Postgres.
import { lastFailure } from "weft:sql-errors/server-errors@0.1.0";
import { source } from "./failures.ts";

source.lastFailure = lastFailure;
