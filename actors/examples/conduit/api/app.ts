import { Hono } from "hono";
import { articleRoutes } from "./articles.ts";
import { type Env, identify } from "./auth.ts";
import { avatarRoutes } from "./avatars.ts";
import { commentRoutes } from "./comments.ts";
import { profileRoutes } from "./profiles.ts";
import { userRoutes } from "./users.ts";

const app = new Hono<Env>().basePath("/api").use(identify);
for (const routes of [userRoutes, avatarRoutes, profileRoutes, articleRoutes, commentRoutes]) app.route("/", routes);

export default app;
