// An app with each middleware of Hono, and a request for each.
import { Hono } from "hono";
import { basicAuth } from "hono/basic-auth";
import { bearerAuth } from "hono/bearer-auth";
import { bodyLimit } from "hono/body-limit";
import { cache } from "hono/cache";
import { every } from "hono/combine";
import { compress } from "hono/compress";
import { contextStorage, getContext } from "hono/context-storage";
import { cors } from "hono/cors";
import { csrf } from "hono/csrf";
import { etag } from "hono/etag";
import { ipRestriction } from "hono/ip-restriction";
import { jsxRenderer } from "hono/jsx-renderer";
import { jwk } from "hono/jwk";
import { jwt, sign } from "hono/jwt";
import { languageDetector } from "hono/language";
import { logger } from "hono/logger";
import { methodNotAllowed } from "hono/method-not-allowed";
import { methodOverride } from "hono/method-override";
import { mount } from "hono/mount";
import { poweredBy } from "hono/powered-by";
import { prettyJSON } from "hono/pretty-json";
import { requestId } from "hono/request-id";
import { secureHeaders } from "hono/secure-headers";
import { serveStatic } from "hono/serve-static";
import { timeout } from "hono/timeout";
import { timing } from "hono/timing";
import { appendTrailingSlash } from "hono/trailing-slash";
import { RSA } from "./web.js";

const bearer = async (key, algorithm) => ({
  headers: { authorization: `Bearer ${await sign({ a: 1 }, key, algorithm)}` },
});
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Returns the app, and the options of a request for each of its paths. */
export async function middleware() {
  const logged = []; // weft: disposable
  const { n, e, kty, kid, alg } = RSA;
  const uses = {
    basicAuth: [basicAuth({ username: "é", password: "b" }), { headers: { authorization: "Basic w6k6Yg==" } }],
    bearerAuth: [bearerAuth({ token: "a" }), { headers: { authorization: "Bearer b" } }],
    bodyLimit: [bodyLimit({ maxSize: 2 }), { method: "POST", body: "abc" }],
    // Node has no Cache API either, so this middleware passes requests on.
    cache: [cache({ cacheName: "a", onCacheNotAvailable: false })],
    combine: [every(cors(), prettyJSON())],
    compress: [compress({ threshold: 0 }), { headers: { "accept-encoding": "gzip" } }],
    contextStorage: [contextStorage(), {}, async (c) => (await pause(1), c.text(getContext().req.path))],
    cors: [cors({ origin: "http://a" }), { method: "OPTIONS", headers: { origin: "http://a" } }],
    csrf: [csrf(), { method: "POST", body: new URLSearchParams("a=1") }],
    etag: [etag()],
    ipRestriction: [ipRestriction(() => "10.0.0.1", { denyList: ["10.0.0.0/8"] })],
    jsxRenderer: [jsxRenderer(), {}, (c) => c.render("é")],
    jwk: [jwk({ keys: [{ n, e, kty, kid, alg }], alg: ["RS256"] }), await bearer(RSA, "RS256")],
    jwt: [jwt({ secret: "s", alg: "HS256" }), await bearer("s", "HS256")],
    language: [
      languageDetector({ supportedLanguages: ["en", "de"], fallbackLanguage: "en" }),
      { headers: { "accept-language": "de" } },
    ],
    logger: [logger((line) => logged.push(line.slice(0, 10))), {}, (c) => c.json(logged)],
    methodNotAllowed: [
      methodNotAllowed({ app: new Hono().put("/npm/hono/methodNotAllowed", (c) => c.text("")) }),
      {},
      (c) => c.notFound(),
    ],
    methodOverride: [
      (c, next) => methodOverride({ app })(c, next),
      { method: "POST", body: new URLSearchParams("_method=PUT") },
    ],
    mount: [mount((request) => new Response(request.method))],
    poweredBy: [poweredBy()],
    prettyJSON: [prettyJSON({ force: true })],
    requestId: [requestId(), { headers: { "x-request-id": "a" } }],
    secureHeaders: [secureHeaders()],
    serveStatic: [serveStatic({ path: "a.txt", getContent: async (path) => path })],
    timeout: [timeout(5), {}, async (c) => (await pause(100), c.text("late"))],
    timing: [timing({ total: false })],
    trailingSlash: [appendTrailingSlash(), {}, (c) => c.notFound()],
  };
  const app = new Hono();
  for (const [name, [use, , handler]] of Object.entries(uses)) {
    app.all(
      `/npm/hono/${name}`,
      use,
      handler ?? ((c) => c.json([c.req.method, c.get("jwtPayload"), c.get("language")])),
    );
  }
  return { app, requests: Object.entries(uses).map(([name, [, init]]) => [`/npm/hono/${name}`, init]) };
}
