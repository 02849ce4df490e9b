// The tables for Postgres. Their constraints and indexes are in migrations/postgres.
import { drizzle } from "@weft/sdk/drizzle/postgres";
import { integer, pgTable as table, serial, text } from "drizzle-orm/pg-core";

export const db = drizzle({ casing: "snake_case" });
export const prepare = <T>(query: { prepare(name: string): T }, name: string): T => query.prepare(name);

export const users = table("users", {
  id: serial().primaryKey(),
  email: text().notNull(),
  username: text().notNull(),
  passwordHash: text().notNull(),
  tokenVersion: integer().notNull().default(0),
  bio: text(),
  image: text(),
});
export const articles = table("articles", {
  id: serial().primaryKey(),
  slug: text().notNull(),
  title: text().notNull(),
  description: text().notNull(),
  body: text().notNull(),
  authorId: integer().notNull(),
  createdAt: text().notNull(),
  updatedAt: text().notNull(),
});
export const comments = table("comments", {
  id: serial().primaryKey(),
  articleId: integer().notNull(),
  authorId: integer().notNull(),
  body: text().notNull(),
  createdAt: text().notNull(),
});
export const follows = table("follows", { followerId: integer().notNull(), authorId: integer().notNull() });
export const tags = table("tags", { articleId: integer().notNull(), name: text().notNull() });
export const favorites = table("favorites", { articleId: integer().notNull(), userId: integer().notNull() });
