// Routes with `jwt`, with tokens and keys from `jose`.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { exportJWK, generateKeyPair, SignJWT, UnsecuredJWT } from "jose";
import { deploy, host, until, weft } from "../lattice.js";
import { connect, pusher } from "./clients.js";

const now = () => Math.floor(Date.now() / 1000);
const CLAIMS = { iss: "https://id.test", aud: ["other", "shop"], sub: "Zoë 🧶", exp: now() + 3600 };

/** @param {string} alg */
async function key(alg, kid = alg) {
  const { publicKey, privateKey } = await generateKeyPair(alg);
  const sign = (claims = {}) =>
    new SignJWT({ ...CLAIMS, ...claims }).setProtectedHeader({ alg, kid, ver: 1 }).sign(privateKey);
  return { jwk: { ...(await exportJWK(publicKey)), kid }, sign };
}

const keys = await Promise.all(
  ["RS256", "PS384", "ES256", "ES384", "ES512", "EdDSA", "Ed25519"].map((alg) => key(alg)),
);
// Some issuers write their keys in the standard alphabet, with padding.
keys[1].jwk.n = Buffer.from(String(keys[1].jwk.n), "base64url").toString("base64");
const issuer = { keys, status: 200, fetches: 0 };
const server = createServer((_, response) => {
  issuer.fetches++;
  response
    .writeHead(issuer.status)
    .end(JSON.stringify({ keys: [{ kty: "unknown" }, ...issuer.keys.map(({ jwk }) => jwk)] }));
});
await once(server.listen(0, "127.0.0.1"), "listening");
const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
const jwt = { issuer: CLAIMS.iss, audience: "shop", jwks: `http://127.0.0.1:${port}/keys` };
const { http } = await host("eu-1");
await deploy(
  pusher([
    { jwt, push: true },
    { path: "/open" },
    { path: "/web", jwt: { issuer: ["id.test", CLAIMS.iss], jwks: jwt.jwks, claims: { client_id: ["web", "app"] } } },
    { path: "/few", jwt, rateLimit: { requests: 1, per: "1h", by: "claim:sub" } },
  ]),
);

/** @param {string | Promise<string>} token */
const send = async (token, path = "") =>
  fetch(`${http}${path}/header?name=weft-claims`, {
    headers: { authorization: `bearer ${await token}`, "weft-claims": "forged" },
  });
/** @param {string | Promise<string>} token */
const status = async (token, path = "") => (await send(token, path)).status;

const [{ sign, jwk }] = keys;
for (const { sign } of keys) assert.deepEqual(await (await send(sign())).json(), CLAIMS);
assert(issuer.fetches <= 2, "the keys are cached");
assert.equal(await (await send("none", "/open")).text(), "");
assert.equal(
  await (await fetch(`${http}/open/header?name=weft_claims`, { headers: { weft_claims: "forged" } })).text(),
  "",
);
assert.equal((await fetch(http)).headers.get("www-authenticate"), "Bearer");
for (const token of [
  ...[
    { exp: now() - 60 },
    { exp: undefined },
    { nbf: now() + 600 },
    { iss: "https://id.test/" },
    { iss: undefined },
    { aud: "other" },
    { aud: undefined },
  ].map(sign),
  (await key("RS256")).sign(),
  new UnsecuredJWT(CLAIMS).encode(),
  new SignJWT(CLAIMS).setProtectedHeader({ alg: "HS256", kid: "RS256" }).sign(Buffer.from(String(jwk.n), "base64url")),
  "a.b.c",
])
  assert.equal(await status(token), 401, await token);
assert.equal(await status(sign({ aud: [], client_id: "app" }), "/web"), 200);
assert.equal(await status(sign({ aud: [], client_id: "batch" }), "/web"), 401);
for (const [sub, expected] of [
  ["a", 200],
  ["b", 200],
  ["a", 429],
])
  assert.equal(await status(sign({ sub }), "/few"), expected);

await assert.rejects(connect(http), /401/);
assert.deepEqual(
  JSON.parse(await (await connect(`${http}/?access_token=${await sign()}`)).ask("header:weft-claims")),
  CLAIMS,
);
// The host allows clocks to differ by 30 s.
const expiring = await connect(`${http}/?access_token=${await sign({ exp: now() - 22 })}`);

const rotated = await key("ES256", "new");
issuer.keys = [rotated];
assert.deepEqual([await status(rotated.sign()), await status(sign())], [200, 401]);
issuer.status = 500;
assert.deepEqual([await status(sign()), await status(rotated.sign())], [503, 200]);
await until("the failure is a condition", async () =>
  (await weft("get", "conditions")).includes("failed to fetch the keys"),
);
await assert.rejects(deploy(pusher([{ jwt: { ...jwt, jwks: `${jwt.jwks}/other` } }])), /answered with 500/);
assert.equal(await status(rotated.sign()), 200);
assert.equal(await expiring.closed, 1008);
process.exit();
