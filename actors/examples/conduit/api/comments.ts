// Comments, which are also pushed to everyone who has their article open.
import { comments, db, users } from "#db";
import * as messages from "@weft/sdk/messages";
import * as push from "@weft/sdk/push";
import { type SQL, and, eq } from "drizzle-orm";
import { Hono } from "hono";
import { findArticle } from "./articles.ts";
import { type Env, signedIn, viewerId } from "./auth.ts";
import { fail, fields, filled, read } from "./input.ts";
import { profileColumns } from "./profiles.ts";

const Draft = fields({ body: filled(10_000) });

const subjectOf = (article: { id: number }): string => `comments.${article.id}`;

const listed = (condition: SQL, viewer: number) =>
  db
    .select({
      id: comments.id,
      createdAt: comments.createdAt,
      updatedAt: comments.createdAt,
      body: comments.body,
      author: profileColumns(viewer),
    })
    .from(comments)
    .innerJoin(users, eq(users.id, comments.authorId))
    .where(condition)
    .orderBy(comments.id);

export const commentRoutes = new Hono<Env>()
  .get("/articles/:slug/comments", async (c) => {
    const { id } = await findArticle(c.req.param("slug"));
    return c.json({ comments: await listed(eq(comments.articleId, id), viewerId(c)) });
  })
  .post("/articles/:slug/comments", async (c) => {
    const [authorId, article] = [signedIn(c).id, await findArticle(c.req.param("slug"))];
    const { body } = await read(c, "comment", Draft);
    const [{ id }] = await db
      .insert(comments)
      .values({ articleId: article.id, authorId, body, createdAt: new Date().toISOString() })
      .returning({ id: comments.id });
    const [comment] = await listed(eq(comments.id, id), authorId);
    try {
      messages.publish(subjectOf(article), JSON.stringify({ comment }));
    } catch (error) {
      // The comment is stored, so an error would only make its author post it again.
      console.error("failed to push a comment", error);
    }
    return c.json({ comment }, 201);
  })
  .delete("/articles/:slug/comments/:id{[0-9]{1,9}}", async (c) => {
    const [user, article] = [signedIn(c), await findArticle(c.req.param("slug"))];
    const isNamed = and(eq(comments.id, Number(c.req.param("id"))), eq(comments.articleId, article.id));
    const [comment] = await db.select().from(comments).where(isNamed);
    if (!comment) fail(404, "comment", "not found");
    if (comment.authorId !== user.id) fail(403, "comment", "forbidden");
    await db.delete(comments).where(isNamed);
    return c.body(null, 204);
  })
  .get("/articles/:slug/live", async (c) =>
    push.eventStream(c.req.raw, subjectOf(await findArticle(c.req.param("slug")))),
  )
  .post("/articles/:slug/live", (c) =>
    push.webSocket(c.req.raw, {
      open: async (socket) => socket.subscribe(subjectOf(await findArticle(c.req.param("slug")))),
    }),
  );
