// Articles with their tags and favorites.
import { articles, db, favorites, prepare, tags, users } from "#db";
import { type SQL, and, count, desc, eq, exists, inArray, sql } from "drizzle-orm";
import { type Context, Hono } from "hono";
import * as v from "valibot";
import { type Env, signedIn, viewerId } from "./auth.ts";
import { fail, fields, filled, parse, read, text } from "./input.ts";
import { isFollowedBy, profileColumns } from "./profiles.ts";

const tagList = v.pipe(
  v.array(v.pipe(filled(100), v.excludes(",", "must not contain commas")), "is invalid"),
  v.maxLength(20, "is too long"),
);
const Draft = fields({
  title: filled(200),
  description: filled(1000),
  body: filled(200_000),
  tagList: v.optional(tagList),
});
const Change = v.partial(Draft);
const whole = (max: number) =>
  v.pipe(v.string(), v.digits("is invalid"), v.transform(Number), v.maxValue(max, `must be at most ${max}`));
const filter = v.optional(text(100), "");
const Query = fields({
  tag: filter,
  author: filter,
  favorited: filter,
  limit: v.optional(whole(100), "20"),
  offset: v.optional(whole(1e9), "0"),
});

// Top-level code runs during the build, so requests do not pay for building these statements.
const given = sql.placeholder;
const summary = {
  slug: articles.slug,
  title: articles.title,
  description: articles.description,
  tagList:
    sql`(select coalesce(string_agg(${tags.name}, ','), '') from ${tags} where ${tags.articleId} = ${articles.id})`.mapWith(
      (names: string) => (names ? names.split(",").sort() : []),
    ),
  createdAt: articles.createdAt,
  updatedAt: articles.updatedAt,
  favorited: exists(
    db
      .select()
      .from(favorites)
      .where(and(eq(favorites.articleId, articles.id), eq(favorites.userId, given("viewer")))),
  ).mapWith(Boolean),
  favoritesCount: db.$count(favorites, eq(favorites.articleId, articles.id)),
  author: profileColumns(given("viewer")),
};
const isAuthor = eq(users.id, articles.authorId);
const bySlug = prepare(
  db
    .select({ ...summary, body: articles.body })
    .from(articles)
    .innerJoin(users, isAuthor)
    .where(eq(articles.slug, given("slug"))),
  "article",
);
const unlessEmpty = (name: string, condition: SQL): SQL => sql`(${given(name)} = '' or ${condition})`;
const matchesFilters = and(
  unlessEmpty("author", eq(users.username, given("author"))),
  unlessEmpty(
    "tag",
    inArray(
      articles.id,
      db
        .select({ id: tags.articleId })
        .from(tags)
        .where(eq(tags.name, given("tag"))),
    ),
  ),
  unlessEmpty(
    "favorited",
    inArray(
      articles.id,
      db
        .select({ id: favorites.articleId })
        .from(favorites)
        .innerJoin(users, eq(users.id, favorites.userId))
        .where(eq(users.username, given("favorited"))),
    ),
  ),
);

/** Returns the handler for a list of the articles that meet `condition`. */
function listOf(name: string, condition: SQL | undefined, viewerOf: (c: Context<Env>) => number) {
  const page = prepare(
    db
      .select(summary)
      .from(articles)
      .innerJoin(users, isAuthor)
      .where(condition)
      .orderBy(desc(articles.id))
      .limit(given("limit"))
      .offset(given("offset")),
    name,
  );
  const total = prepare(
    db.select({ count: count() }).from(articles).innerJoin(users, isAuthor).where(condition),
    `${name}-count`,
  );
  return async (c: Context<Env>): Promise<Response> => {
    const values = { viewer: viewerOf(c), ...parse(Query, c.req.query()) };
    return c.json({ articles: await page.execute(values), articlesCount: (await total.execute(values))[0].count });
  };
}

export async function findArticle(slug: string): Promise<{ id: number; authorId: number }> {
  const [found] = await db
    .select({ id: articles.id, authorId: articles.authorId })
    .from(articles)
    .where(eq(articles.slug, slug));
  return found ?? fail(404, "article", "not found");
}

async function ownArticleId(c: Context<Env>, slug: string): Promise<number> {
  const [user, { id, authorId }] = [signedIn(c), await findArticle(slug)];
  return authorId === user.id ? id : fail(403, "article", "forbidden");
}

async function shown(c: Context<Env>, slug: string) {
  const [article] = await bySlug.execute({ slug, viewer: viewerId(c) });
  return { article: article ?? fail(404, "article", "not found") };
}

/** The random part keeps articles with the same title apart. A slug changes with its title. */
const slugOf = (title: string, unique = crypto.randomUUID().slice(-12)): string =>
  [...(title.toLowerCase().match(/[a-z0-9]+/g) ?? []), unique].join("-");

async function setTags(tx: Pick<typeof db, "delete" | "insert">, articleId: number, names: string[]): Promise<void> {
  await tx.delete(tags).where(eq(tags.articleId, articleId));
  if (names.length) await tx.insert(tags).values([...new Set(names)].map((name) => ({ articleId, name })));
}

export const articleRoutes = new Hono<Env>()
  .get("/articles", listOf("articles", matchesFilters, viewerId))
  .get(
    "/articles/feed",
    listOf("feed", isFollowedBy(given("viewer")), (c) => signedIn(c).id),
  )
  .get("/articles/:slug", async (c) => c.json(await shown(c, c.req.param("slug"))))
  .post("/articles", async (c) => {
    const authorId = signedIn(c).id;
    const { tagList, ...draft } = await read(c, "article", Draft);
    const [slug, now] = [slugOf(draft.title), new Date().toISOString()];
    await db.transaction(async (tx) => {
      const [{ id }] = await tx
        .insert(articles)
        .values({ ...draft, slug, authorId, createdAt: now, updatedAt: now })
        .returning({ id: articles.id });
      if (tagList) await setTags(tx, id, tagList);
    });
    return c.json(await shown(c, slug), 201);
  })
  .put("/articles/:slug", async (c) => {
    const before = c.req.param("slug");
    const id = await ownArticleId(c, before);
    const { tagList, ...change } = await read(c, "article", Change);
    const slug = change.title ? slugOf(change.title, before.slice(-12)) : before;
    await db.transaction(async (tx) => {
      await tx
        .update(articles)
        .set({ ...change, slug, updatedAt: new Date().toISOString() })
        .where(eq(articles.id, id));
      if (tagList) await setTags(tx, id, tagList);
    });
    return c.json(await shown(c, slug));
  })
  .delete("/articles/:slug", async (c) => {
    await db.delete(articles).where(eq(articles.id, await ownArticleId(c, c.req.param("slug"))));
    return c.body(null, 204);
  })
  .on(["POST", "DELETE"], "/articles/:slug/favorite", async (c) => {
    const [userId, { id }] = [signedIn(c).id, await findArticle(c.req.param("slug"))];
    if (c.req.method === "POST") await db.insert(favorites).values({ articleId: id, userId }).onConflictDoNothing();
    else await db.delete(favorites).where(and(eq(favorites.articleId, id), eq(favorites.userId, userId)));
    return c.json(await shown(c, c.req.param("slug")));
  })
  .get("/tags", async (c) => {
    const popular = await db
      .select({ name: tags.name })
      .from(tags)
      .groupBy(tags.name)
      .orderBy(desc(count()), tags.name)
      .limit(100);
    return c.json({ tags: popular.map(({ name }) => name) });
  });
