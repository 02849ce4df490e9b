// Validates input, and reports errors in the format of the RealWorld API.
import type { Context } from "hono";
import { HTTPException } from "hono/http-exception";
import type { ContentfulStatusCode } from "hono/utils/http-status";
import * as v from "valibot";

export function fail(status: ContentfulStatusCode, field: string, message: string, headers: HeadersInit = {}): never {
  throw new HTTPException(status, { res: Response.json({ errors: { [field]: [message] } }, { headers }) });
}

/** Postgres cannot store the character NUL. */
export const text = (lengthMax: number) =>
  v.pipe(v.string("is invalid"), v.trim(), v.maxLength(lengthMax, "is too long"), v.excludes("\0", "is invalid"));
export const filled = (lengthMax: number) => v.pipe(text(lengthMax), v.nonEmpty("can't be blank"));
export const fields = <T extends v.ObjectEntries>(entries: T) => v.object(entries, "can't be blank");

export function parse<S extends v.GenericSchema>(schema: S, value: unknown): v.InferOutput<S> {
  const { success, output, issues } = v.safeParse(schema, value, { abortEarly: true });
  return success ? output : fail(422, String(issues[0].path?.[0].key ?? "body"), issues[0].message);
}

/** Reads a body such as `{ "user": { … } }`, where `name` is `user`. */
export async function read<S extends v.GenericSchema>(c: Context, name: string, schema: S): Promise<v.InferOutput<S>> {
  const body = await c.req.json<Record<string, unknown> | null>().catch(() => fail(422, "body", "is not JSON"));
  return parse(schema, body?.[name]);
}
