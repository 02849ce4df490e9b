// Issues tokens, and finds the user of a request.
import { db, users } from "#db";
import * as kv from "@weft/sdk/kv";
import { and, eq } from "drizzle-orm";
import type { Context, MiddlewareHandler } from "hono";
import { sign, verify } from "hono/jwt";
import { fail } from "./input.ts";

export type User = typeof users.$inferSelect;
export type Env = { Variables: { user?: User } };

const TOKEN_SECONDS = 7 * 24 * 3600;
const store = kv.open();

/** Without `SIGNING_KEY`, the first request generates a key, so that the example needs no setup and has no default key. */
function signingKey(): string {
  const key = process.env.SIGNING_KEY || store.get("signing-key");
  if (key) return key;
  store.setIfAbsent("signing-key", crypto.randomUUID() + crypto.randomUUID());
  return signingKey();
}

/** The user as the API returns it, with a new token. */
export async function session({ id, tokenVersion, email, username, bio, image }: User) {
  const token = await sign(
    { sub: String(id), version: tokenVersion, exp: Math.floor(Date.now() / 1000) + TOKEN_SECONDS },
    signingKey(),
  );
  return { user: { email, token, username, bio, image } };
}

export const identify: MiddlewareHandler<Env> = async (c, next) => {
  const token = c.req.header("authorization")?.match(/^(?:Token|Bearer) +(\S+)$/i)?.[1];
  if (token) {
    const claims = await verify(token, signingKey(), "HS256").catch(() => fail(401, "token", "is invalid"));
    const [user] = await db
      .select()
      .from(users)
      .where(and(eq(users.id, Number(claims.sub)), eq(users.tokenVersion, Number(claims.version))));
    c.set("user", user ?? fail(401, "token", "is invalid"));
  }
  await next();
};

export const signedIn = (c: Context<Env>): User => c.get("user") ?? fail(401, "token", "is missing");

/** The id of the request's user, or 0, which no user has. */
export const viewerId = (c: Context<Env>): number => c.get("user")?.id ?? 0;
