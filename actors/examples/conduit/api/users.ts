// Registration, login, settings and password resets.
import { db, users } from "#db";
import * as config from "@weft/sdk/config";
import { StoreError } from "@weft/sdk/errors";
import * as jobs from "@weft/sdk/jobs";
import * as kv from "@weft/sdk/kv";
import * as passwords from "@weft/sdk/passwords";
import * as mailer from "app:actors/mailer";
import { eq, sql } from "drizzle-orm";
import { Hono } from "hono";
import * as v from "valibot";
import { type Env, type User, session, signedIn } from "./auth.ts";
import { fail, fields, filled, read, text } from "./input.ts";

const ATTEMPTS_MAX = 5;
const ATTEMPT_SECONDS = 15 * 60;
const RESET_SECONDS = 15 * 60;
const store = kv.open();

const email = v.pipe(filled(200), v.toLowerCase(), v.rfcEmail("is invalid"));
const anyPassword = v.pipe(v.string("is invalid"), v.nonEmpty("can't be blank"), v.maxLength(200, "is too long"));
const password = v.pipe(anyPassword, v.minLength(8, "is too short"));
const optional = v.nullable(
  v.pipe(
    text(2000),
    v.transform((value) => value || null),
  ),
);
const Registration = fields({ username: filled(100), email, password });
const Login = fields({ email, password: anyPassword });
const Settings = v.partial(fields({ ...Registration.entries, bio: optional, image: optional }));
const ResetRequest = fields({ email });
const Reset = fields({ token: filled(100), password });

function rejectDuplicate(error: Error): never {
  const { cause } = error;
  if (!(cause instanceof StoreError && cause.constraint === "unique")) throw error;
  return fail(409, /users[._]email/.test(cause.message) ? "email" : "username", "has already been taken");
}

/** Counts an attempt for one account on all hosts. The route's `rateLimit` counts for each IP address instead. */
function countAttempt(key: string): void {
  if (store.increment(key, 1, { ttl: ATTEMPT_SECONDS }) > ATTEMPTS_MAX) {
    fail(429, "email", "has had too many attempts", { "retry-after": String(Math.ceil(store.ttl(key) ?? 1)) });
  }
}

const withEmail = async (email: string): Promise<User | undefined> =>
  (await db.select().from(users).where(eq(users.email, email)))[0];

export const userRoutes = new Hono<Env>()
  .post("/users", async (c) => {
    const { password, ...names } = await read(c, "user", Registration);
    const passwordHash = passwords.hash(password);
    // The job commits together with the user, so every user gets a welcome and nobody else does.
    const user = await db.transaction(async (tx) => {
      const [user] = await tx
        .insert(users)
        .values({ ...names, passwordHash })
        .returning()
        .catch(rejectDuplicate);
      jobs.schedule({ delay: Number(config.get("welcome-delay-seconds")) }, () =>
        mailer.welcome(user.email, user.username),
      );
      return user;
    });
    return c.json(await session(user), 201);
  })
  .post("/users/login", async (c) => {
    const { email, password } = await read(c, "user", Login);
    countAttempt(`logins/${email}`);
    const user = await withEmail(email);
    if (!user || !passwords.verify(password, user.passwordHash)) fail(401, "credentials", "invalid");
    store.delete(`logins/${email}`);
    return c.json(await session(user));
  })
  .post("/users/reset", async (c) => {
    const { email } = await read(c, "user", ResetRequest);
    countAttempt(`reset-mails/${email}`);
    const user = await withEmail(email);
    if (user) {
      const token = crypto.randomUUID();
      store.set(`resets/${token}`, String(user.id), { ttl: RESET_SECONDS });
      mailer.resetPassword(email, token);
    }
    return c.body(null, 204);
  })
  .put("/users/reset", async (c) => {
    const { token, password } = await read(c, "user", Reset);
    const id = store.get(`resets/${token}`);
    if (!id || !store.deleteIfEqual(`resets/${token}`, id)) fail(401, "token", "is invalid or has expired");
    // The new version ends all sessions.
    const change = { passwordHash: passwords.hash(password), tokenVersion: sql`${users.tokenVersion} + 1` };
    const [user] = await db
      .update(users)
      .set(change)
      .where(eq(users.id, Number(id)))
      .returning();
    store.delete(`logins/${user.email}`);
    return c.json(await session(user));
  })
  .get("/user", async (c) => c.json(await session(signedIn(c))))
  .put("/user", async (c) => {
    const { id } = signedIn(c);
    const { password, ...settings } = await read(c, "user", Settings);
    if (!password && !Object.keys(settings).length) fail(422, "user", "has no field to change");
    const change = { ...settings, passwordHash: password && passwords.hash(password) };
    const [user] = await db.update(users).set(change).where(eq(users.id, id)).returning().catch(rejectDuplicate);
    return c.json(await session(user));
  });
