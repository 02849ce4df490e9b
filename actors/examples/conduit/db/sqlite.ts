// The tables for SQLite. Their constraints and indexes are in migrations/sqlite.
import { drizzle } from "@weft/sdk/drizzle/sqlite";
import { integer, sqliteTable as table, text } from "drizzle-orm/sqlite-core";

export const db = drizzle({ casing: "snake_case" });
export const prepare = <T>(query: { prepare(): T }, _name: string): T => query.prepare();

export const users = table("users", {
  id: integer().primaryKey(),
  email: text().notNull(),
  username: text().notNull(),
  passwordHash: text().notNull(),
  tokenVersion: integer().notNull().default(0),
  bio: text(),
  image: text(),
});
export const articles = table("articles", {
  id: integer().primaryKey(),
  slug: text().notNull(),
  title: text().notNull(),
  description: text().notNull(),
  body: text().notNull(),
  authorId: integer().notNull(),
  createdAt: text().notNull(),
  updatedAt: text().notNull(),
});
export const comments = table("comments", {
  id: integer().primaryKey(),
  articleId: integer().notNull(),
  authorId: integer().notNull(),
  body: text().notNull(),
  createdAt: text().notNull(),
});
export const follows = table("follows", { followerId: integer().notNull(), authorId: integer().notNull() });
export const tags = table("tags", { articleId: integer().notNull(), name: text().notNull() });
export const favorites = table("favorites", { articleId: integer().notNull(), userId: integer().notNull() });
