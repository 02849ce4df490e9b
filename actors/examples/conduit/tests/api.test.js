import assert from "node:assert/strict";
import { randomBytes, randomUUID } from "node:crypto";
import { test } from "node:test";

const url = process.env.WEFT_URL ?? assert.fail("run the tests with `weft test`");

/** Sends a request such as `GET /tags`, checks its status, and returns its JSON. */
async function api(status, request, user, body) {
  const [method, path] = request.split(" ");
  const response = await fetch(`${url}/api${path}`, {
    method,
    headers: user && { authorization: `Token ${user.token}` },
    body: body instanceof FormData ? body : JSON.stringify(body),
  });
  const text = await response.text();
  assert.equal(response.status, status, `${request}: ${text}`);
  return text && JSON.parse(text);
}

async function register(username = randomUUID()) {
  return (
    await api(201, "POST /users", undefined, {
      user: { username, email: `${username}@example.com`, password: "correct horse" },
    })
  ).user;
}

const write = async (user, tagList) =>
  (await api(201, "POST /articles", user, { article: { title: "Größe", description: "d", body: "b", tagList } }))
    .article;

test("lists articles by tag, author, favorite and feed", async () => {
  const [author, reader, tag] = [await register(), await register(), randomUUID()];
  const [first, second] = [await write(author, ["z", tag]), await write(author)];
  assert.deepEqual([first.tagList, second.tagList], [[tag, "z"], []]);
  assert.equal((await api(200, `POST /articles/${first.slug}/favorite`, reader)).article.favoritesCount, 1);
  await api(200, `POST /profiles/${author.username}/follow`, reader);
  assert.equal((await api(200, `GET /profiles/${author.username}`, reader)).profile.following, true);
  for (const [query, total] of [
    [`?tag=${tag}`, 1],
    [`?favorited=${reader.username}`, 1],
    [`?author=${author.username}&offset=1`, 2],
    ["/feed?offset=1", 2],
  ]) {
    const { articles, articlesCount } = await api(200, `GET /articles${query}`, reader);
    assert.deepEqual(
      [articles.map((one) => [one.slug, one.favorited, one.author.following]), articlesCount],
      [[[first.slug, true, true]], total],
    );
  }
  await api(403, `DELETE /articles/${first.slug}`, reader);
  await api(204, `DELETE /articles/${first.slug}`, author);
  assert(!(await api(200, "GET /tags")).tags.includes(tag));
});

test("rejects a taken address, and locks an account after five wrong passwords", async () => {
  const user = { email: (await register()).email.toUpperCase(), username: randomUUID(), password: "wrong horse" };
  assert.deepEqual(await api(409, "POST /users", undefined, { user }), {
    errors: { email: ["has already been taken"] },
  });
  for (const status of [401, 401, 401, 401, 401, 429]) await api(status, "POST /users/login", undefined, { user });
});

test("serves the bytes of an avatar", async () => {
  const [bytes, form] = [randomBytes(300_000), new FormData()];
  form.set("avatar", new Blob([bytes], { type: "image/png" }), "me.png");
  const { user } = await api(200, "PUT /user/avatar", await register(), form);
  assert(bytes.equals(Buffer.from(await (await fetch(url + user.image)).arrayBuffer())));
});

test("pushes a comment to an event stream", { timeout: 60_000 }, async () => {
  const user = await register();
  const { slug } = await write(user);
  const stream = await fetch(`${url}/api/articles/${slug}/live`);
  const posted = await api(201, `POST /articles/${slug}/comments`, user, { comment: { body: "two\nlines" } });
  let text = "";
  for await (const piece of stream.body.pipeThrough(new TextDecoderStream()))
    if ((text += piece).endsWith("\n\n")) break;
  assert.deepEqual(JSON.parse(text.split("data: ")[1]), posted);
  await api(204, `DELETE /articles/${slug}/comments/${posted.comment.id}`, user);
});
