// Uploads and serves the pictures of users.
import { db, users } from "#db";
import * as blobs from "@weft/sdk/blobs";
import { eq } from "drizzle-orm";
import { Hono } from "hono";
import { type Env, session, signedIn } from "./auth.ts";
import { fail } from "./input.ts";

const BYTES_MAX = 2 << 20;
/** SVG is left out, because it can contain scripts. */
const FORMATS = "png|jpeg|gif|webp";
const avatars = blobs.open("avatars");

export const avatarRoutes = new Hono<Env>()
  .put("/user/avatar", async (c) => {
    const { id } = signedIn(c);
    const { avatar } = await c.req.parseBody();
    if (!(avatar instanceof File)) fail(422, "avatar", "must be a file in a multipart form");
    if (avatar.size > BYTES_MAX) fail(413, "avatar", "is larger than 2 MiB");
    const format =
      avatar.type.match(`^image/(${FORMATS})$`)?.[1] ?? fail(422, "avatar", "must be a PNG, JPEG, GIF or WebP image");
    avatars.put(String(id), await avatar.arrayBuffer());
    // The time makes browsers load the new picture.
    const [user] = await db
      .update(users)
      .set({ image: `/api/avatars/${id}/${Date.now()}.${format}` })
      .where(eq(users.id, id))
      .returning();
    return c.json(await session(user));
  })
  .get("/avatars/:id/:file", (c) => {
    const [, id, format] = c.req.path.match(`/(\\d{1,9})/\\d+\\.(${FORMATS})$`) ?? fail(404, "avatar", "not found");
    const headers = {
      "content-type": `image/${format}`,
      "x-content-type-options": "nosniff",
      "cache-control": "max-age=86400",
    };
    return c.body(avatars.get(id) ?? fail(404, "avatar", "not found"), 200, headers);
  });
