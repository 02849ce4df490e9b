// The public profiles of users, and who follows whom.
import { db, follows, users } from "#db";
import { type Placeholder, and, eq, exists } from "drizzle-orm";
import { Hono } from "hono";
import { type Env, signedIn, viewerId } from "./auth.ts";
import { fail } from "./input.ts";

export const isFollowedBy = (viewer: number | Placeholder) =>
  exists(
    db
      .select()
      .from(follows)
      .where(and(eq(follows.followerId, viewer), eq(follows.authorId, users.id))),
  );

/** The columns of a profile, as the user `viewer` sees it. */
export const profileColumns = (viewer: number | Placeholder) => ({
  username: users.username,
  bio: users.bio,
  image: users.image,
  following: isFollowedBy(viewer).mapWith(Boolean),
});

async function find(username: string, viewer: number) {
  const [found] = await db
    .select({ id: users.id, profile: profileColumns(viewer) })
    .from(users)
    .where(eq(users.username, username));
  return found ?? fail(404, "profile", "not found");
}

export const profileRoutes = new Hono<Env>()
  .get("/profiles/:username", async (c) =>
    c.json({ profile: (await find(c.req.param("username"), viewerId(c))).profile }),
  )
  .on(["POST", "DELETE"], "/profiles/:username/follow", async (c) => {
    const [followerId, following] = [signedIn(c).id, c.req.method === "POST"];
    const { id, profile } = await find(c.req.param("username"), followerId);
    if (following) await db.insert(follows).values({ followerId, authorId: id }).onConflictDoNothing();
    else await db.delete(follows).where(and(eq(follows.followerId, followerId), eq(follows.authorId, id)));
    return c.json({ profile: { ...profile, following } });
  });
