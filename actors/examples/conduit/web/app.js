// The front end. It needs no build, and it puts users' text only into text nodes.

/** @typedef {{ author: { username: string, image: string | null }, createdAt: string }} Post */
/** @typedef {Post & { id: number, body: string }} PostedComment */
/** @typedef {Post & { slug: string, title: string, description: string }} Article */

const token = localStorage.getItem("token");

/** @param {string} tag @param {object} properties @param {...(Node | string)} children */
function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

/** @type {(href: string, text: string) => HTMLElement} */
const link = (href, text) => element("a", { href }, text);
/** @type {(text: string) => void} */
const notify = (text) => document.querySelector("[role=alert]")?.replaceChildren(text);
/** @type {(post: Post) => HTMLElement} */
const byline = ({ author: { image, username }, createdAt }) =>
  element(
    "small",
    {},
    image ? element("img", { src: image, alt: "" }) : "",
    `${username}, ${new Date(createdAt).toLocaleString()}`,
  );

/** @param {string} method @param {string} path @param {object} [body] */
async function api(method, path, body) {
  const response = await fetch(`/api${path}`, {
    method,
    headers: token ? { authorization: `Token ${token}` } : {},
    body: body instanceof FormData ? body : JSON.stringify(body),
  });
  const answer = await response.json().catch(() => ({}));
  if (response.ok) return answer;
  if (token && answer.errors?.token?.[0] === "is invalid") signOut();
  throw new Error(
    Object.entries(answer.errors ?? {})
      .flat()
      .join(" ") ||
      answer.detail ||
      `Error ${response.status}`,
  );
}

/**
 * @param {string} action
 * @param {Record<string, string>} fields The type of each input by its name.
 * @param {(values: Record<string, FormDataEntryValue>, data: FormData) => Promise<unknown>} submit
 */
function form(action, fields, submit) {
  const made = document.createElement("form");
  for (const [name, type] of Object.entries(fields)) {
    const input = type === "textarea" ? element(type, { name, rows: 4 }) : element("input", { name, type });
    made.append(element("label", {}, name[0].toUpperCase() + name.slice(1), input));
  }
  made.append(element("button", {}, action));
  made.onsubmit = (event) => {
    event.preventDefault();
    notify("");
    const data = new FormData(made);
    submit(Object.fromEntries(data), data).then(
      () => made.reset(),
      (error) => notify(error.message),
    );
  };
  return made;
}

/** @param {{ user: { token: string } }} session */
function signIn({ user }) {
  localStorage.setItem("token", user.token);
  location.assign("/");
}

function signOut() {
  localStorage.removeItem("token");
  location.assign("/login");
}

/** The comments of an article, which stay current. @param {string} slug */
function liveComments(slug) {
  const [list, status] = [element("section", {}), element("small", { role: "status" })];
  /** @type {Map<number, PostedComment>} */
  const known = new Map();
  /** @param {PostedComment[]} comments */
  const add = (comments) => {
    for (const comment of comments) known.set(comment.id, comment);
    const sorted = [...known.values()].sort((a, b) => a.id - b.id);
    list.replaceChildren(
      ...sorted.map((comment) => element("article", {}, byline(comment), element("p", {}, comment.body))),
    );
  };
  const load = async () => add((await api("GET", `/articles/${slug}/comments`)).comments);
  const connect = () => {
    const socket = new WebSocket(`${location.origin.replace("http", "ws")}/api/articles/${slug}/live`);
    // Messages are not stored, so the page loads what it has missed whenever it has connected.
    socket.onopen = () =>
      load().then(
        () => status.replaceChildren("Live"),
        () => socket.close(),
      );
    socket.onmessage = ({ data }) => add([JSON.parse(data).comment]);
    socket.onclose = () => {
      status.replaceChildren("Connecting again");
      setTimeout(connect, 1000 + Math.random() * 4000);
    };
  };
  connect();
  const post = form("Post comment", { comment: "textarea" }, async ({ comment: body }) =>
    add([(await api("POST", `/articles/${slug}/comments`, { comment: { body } })).comment]),
  );
  return [element("h2", {}, "Comments"), status, list, token ? post : link("/login", "Sign in to comment")];
}

/** The pages by the first segment of their paths. @type {Record<string, (slug: string) => Promise<Node[]>>} */
const PAGES = {
  async ""() {
    const offset = Number(new URLSearchParams(location.search).get("offset"));
    /** @type {{ articles: Article[], articlesCount: number }} */
    const { articles, articlesCount } = await api("GET", `/articles?offset=${offset}`);
    const shown = articles.map((one) =>
      element(
        "article",
        {},
        element("h2", {}, link(`/article/${one.slug}`, one.title)),
        byline(one),
        element("p", {}, one.description),
      ),
    );
    const next = offset + articles.length;
    return [
      ...shown,
      next < articlesCount
        ? link(`/?offset=${next}`, "Older articles")
        : element("p", {}, articlesCount ? "" : "There are no articles yet."),
    ];
  },
  async article(slug) {
    const { article } = await api("GET", `/articles/${slug}`);
    return [element("h1", {}, article.title), byline(article), element("p", {}, article.body), ...liveComments(slug)];
  },
  editor: async () => [
    form("Publish", { title: "text", description: "text", body: "textarea" }, async (article) =>
      location.assign(`/article/${(await api("POST", "/articles", { article })).article.slug}`),
    ),
  ],
  register: async () => [
    form("Sign up", { username: "text", email: "email", password: "password" }, (user) =>
      api("POST", "/users", { user }).then(signIn),
    ),
  ],
  login: async () => [
    form("Sign in", { email: "email", password: "password" }, (user) =>
      api("POST", "/users/login", { user }).then(signIn),
    ),
    link("/reset", "Reset your password"),
  ],
  reset: async () => [
    location.hash
      ? form("Set password", { password: "password" }, ({ password }) =>
          api("PUT", "/users/reset", { user: { password, token: location.hash.slice(1) } }).then(signIn),
        )
      : form("Send link", { email: "email" }, (user) =>
          api("POST", "/users/reset", { user }).then(() =>
            notify("If this address has an account, a link is on its way."),
          ),
        ),
  ],
  settings: async () => [
    form("Upload", { avatar: "file" }, (_, data) => api("PUT", "/user/avatar", data).then(signIn)),
    element("button", { onclick: signOut }, "Sign out"),
  ],
};

document
  .querySelector("nav")
  ?.append(
    ...(token
      ? [link("/editor", "Write"), link("/settings", "Settings")]
      : [link("/login", "Sign in"), link("/register", "Sign up")]),
  );
const [, page, slug] = location.pathname.split("/");
if (!Object.hasOwn(PAGES, page)) notify("This page does not exist.");
else
  PAGES[page](slug).then(
    (nodes) => document.querySelector("main")?.append(...nodes),
    (error) => notify(error.message),
  );
