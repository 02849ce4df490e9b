// Runs the checks for state in memory against their cases, in JavaScript and in Python. `npm run check` runs this file.
//
// In a project, `== FILE` begins a file, and the first file is the first module. Each line that the check must name ends with ` !`.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { buildSync } from "esbuild";
import { SourceMap } from "../js/tools/source-map.js";
import { lostState } from "../js/tools/state.js";

function ofJavaScript(main) {
  const { outputFiles, metafile } = buildSync({
    absWorkingDir: process.cwd(),
    entryPoints: [main],
    outfile: "build/a.js",
    bundle: true,
    format: "esm",
    sourcemap: "external",
    metafile: true,
    write: false,
  });
  const [map, code] = outputFiles.map(({ text }) => text);
  const found = lostState({ code, map: SourceMap.of(map), metafile, output: metafile.outputs["build/a.js"] });
  return [...found.changes, ...found.timers, ...found.loops];
}

function ofPython() {
  const script = `from pathlib import Path; from weft_build.state import lost_state
print(*sum(lost_state({file: file.read_bytes() for file in Path().rglob("*.py")}, ["."], "create_app"), []), sep="\\n")`;
  const env = { ...process.env, PYTHONPATH: fileURLToPath(new URL("../python", import.meta.url)) };
  return execFileSync("python3", ["-Bc", script], { env, encoding: "utf8" }).split("\n").filter(Boolean);
}

/** Each rule has a project in JavaScript and a project in Python. */
const RULES = {
  "a request changes a variable or a container": [
    `== app.ts
    let count = 0; // !
    let notice: string | null = null; // !
    const revoked = new Set<string>(); // !
    const todos = [{ id: 1 }]; // !
    const byUser: Record<string, string[]> = {}; // !
    const db = { orders: [] as number[] }; // !
    const limits = { max: 5 };
    app.post("/a", (req) => { count++; notice = req.body.text; revoked.add(limits.max); db.orders.push(1); });
    app.post("/b", (req) => { const todo = todos.find((one) => one.id === req.id); todo.done = true; });
    app.post("/c", (req) => { delete byUser[req.id]; });`,
    `== app.py
    import collections, itertools, random
    count = 0  # !
    notice = None  # !
    revoked: set[str] = set()  # !
    todos = [{"id": 1}]  # !
    by_user = collections.defaultdict(list)  # !
    ids = itertools.count(1)  # !
    generator = random.Random(7)  # !
    limits = {"max": 5}
    @app.post("/a")
    def change(text):
        global count, notice
        count += 1
        notice = text
        revoked.add(limits["max"])
        by_user[text].append(next(ids), generator.random())
        for todo in todos:
            todo["done"] = True`,
  ],
  "the state is in another module": [
    `== app.js
    import { users } from "./users.js";
    const { tokens, remember } = require("./tokens.cjs");
    const items = require("./items.json");
    app.post("/", (req) => { users.set(req.id, 1); tokens.push(1); remember(req); items.push(req); });
    == users.js
    export const users = new Map(); // !
    == tokens.cjs
    let last; // !
    const tokens = []; // !
    module.exports = { tokens, remember(request) { last = request.url; } };
    == items.json
    [ !
    ]`,
    `== shop/main.py
    from . import users
    from shop.tokens import BLOCKLIST as blocked
    def handle(request):
        users.ALL[request.id] = 1
        users.count += 1
        blocked.add(request.token)
    == shop/users.py
    ALL = {}  # !
    count = 0  # !
    == shop/tokens.py
    BLOCKLIST = set()  # !`,
  ],
  "the state is in an object or a closure of the top-level code": [
    `== app.js
    class Repository {
      items = []; // !
      add(item) { this.items.push(item); }
    }
    class Builder {
      constructor() { this.parts = []; }
      add(part) { this.parts.push(part); this.isEmpty = false; }
    }
    const repository = new Repository();
    function limiter() {
      const hits = new Map(); // !
      return (req) => hits.set(req.ip, 1);
    }
    app.use(limiter(), (req) => repository.add(new Builder().add(req)));
    export default async function (fastify) {
      const seen = new Set(); // !
      fastify.post("/", async () => { const own = []; own.push(1); seen.add(1); });
    }`,
    `== app.py
    class Repository:
        def __init__(self):
            self.items = []  # !
        def add(self, item):
            self.items.append(item)
        def unused(self):
            self.is_closed = True
    class Builder:
        def __init__(self):
            self.parts = []
        def add(self, part):
            self.parts.append(part)
            self.is_empty = False
    repository = Repository()
    def create_app():
        seen = set()  # !
        @app.post("/")
        def handle(request):
            own = []
            own.append(1)
            seen.add(repository.add(Builder().add(request)))`,
  ],
  "top-level code may change its own state": [
    `== app.js
    const db = require("./db.cjs");
    const models = {};
    let [isReady, isClosing] = [false, false];
    const register = (name) => { models[name] = load(name); };
    names.forEach((name) => register(name));
    const storeFor = () => ({ init(options) { this.ttl = options.windowMs; } });
    app.use(rateLimit({ store: storeFor() }));
    process.on("SIGTERM", () => server.close(() => { isClosing = true; }));
    (async () => { await db.connect(); app.listen(80, () => { isReady = true; }); })();
    == db.cjs
    let pool;
    exports.connect = async () => { pool = await open(); };`,
    `== app.py
    from contextlib import asynccontextmanager
    models = {}
    pool = None
    def register(function):
        models[function.__name__] = function
        return function
    def connect():
        global pool
        pool = open_pool()
    @register
    def first(): ...
    @asynccontextmanager
    async def lifespan(app):
        connect()
        models["a"] = load()
        yield
        models.clear()
    def forget():
        models.clear()
    class Settings(BaseSettings):
        sender: str = ""
        @model_validator(mode="after")
        def complete(self):
            self.sender = "shop"
    settings = Settings()
    app = FastAPI(lifespan=lifespan, on_shutdown=[forget])
    if __name__ == "__main__":
        connect()`,
  ],
  "lazy initialization passes, but a lock and a first value from a request do not": [
    `== app.js
    let pool, client = null, ready, table;
    let isRunning = false; // !
    let owner; // !
    let hits;
    let isPrepared = false;
    function createFolders() { isPrepared = true; }
    export const upload = () => { if (!isPrepared) createFolders(); };
    export const getPool = () => (pool ??= connect());
    export function getClient() { if (client) return client; client = new Client(); return client; }
    export function prepare() { if (ready === undefined) ready = load().catch(() => { ready = undefined; }); }
    export function lookUp() { if (!table) { table = {}; table.a = 1; } }
    export async function run() { if (isRunning) return; isRunning = true; await work(); isRunning = false; }
    export function claim(req) { if (!owner) owner = req.user; }
    const getHits = () => (hits ??= new Map()); // !
    export const hit = (ip) => getHits().set(ip, 1);`,
    `== app.py
    pool = None
    client = None
    is_running = False  # !
    owner = None  # !
    instances = {}
    neighbours = {}
    running = set()
    def get_neighbours():
        if not neighbours:
            neighbours["a"] = "s"
    def start(cls, work):
        instances[cls] = cls()
        task = asyncio.create_task(work)
        running.add(task)
        running.add(asyncio.create_task(work))
    def get_pool():
        global pool
        if pool is None:
            pool = connect()
    def get_client():
        global client
        if client:
            return client
        client = Client()
    def run():
        global is_running
        if not is_running:
            is_running = True
            is_running = False
    def claim(request):
        global owner
        if not owner:
            owner = request.user`,
  ],
  "a request sets a timer of more than a minute, and discards its handle": [
    `== app.js
    const MINUTE = 60 * 1000, config = { life: 5 * MINUTE };
    setTimeout(expire, config.life); // !
    process.on("SIGTERM", () => { setTimeout(exit, 2 * MINUTE); });
    app.post("/", async (req) => {
      setTimeout(expire, 60_001); // !
      void globalThis.setTimeout(expire, config.life); // !
      setTimeout(expire, MINUTE);
      setTimeout(expire, req.life);
      req.setTimeout(config.life);
      const timer = setTimeout(expire, config.life);
      setTimeout(expire, config.life).unref();
      await new Promise((resolve) => { setTimeout(resolve, config.life); });
    });`,
    `== app.py
    MINUTE = 60
    async def expire():
        await asyncio.sleep(5 * MINUTE)
    @app.post("/")
    async def handle(request):
        loop.call_later(61, withdraw)  # !
        asyncio.create_task(expire())  # !
        loop.call_later(MINUTE, withdraw)
        loop.call_later(request.life, withdraw)
        timer = loop.call_later(5 * MINUTE, withdraw)`,
  ],
  "work repeats in the background, and belongs to no request": [
    `== app.js
    import "limiter";
    setInterval(sendReminders, 1000); // !
    const cleaner = setInterval(clean, 1000).unref(); // !
    setInterval(pruneCache, 1000); // weft: disposable
    setInterval(() => {
      pruneCache();
    }, 1000); // weft: disposable
    app.addHook("onReady", () => { const timer = setInterval(clean, 1000); }); // !
    async function work() { while (true) await sleep(1000); } // !
    async function connect() { for (;;) if (await isUp()) return; }
    connect().then(work);
    class Mailer { start() { this.timer = setInterval(flush, 1000); } } // !
    const mailer = new Mailer();
    app.listen(80, () => mailer.start());
    let poller;
    app.post("/", () => {
      poller ??= setInterval(poll, 1000); // !
      globalThis.setInterval(poll, 1000).unref(); // !
    });
    app.get("/events", (req, res) => {
      const beat = setInterval(() => res.write("."), 1000);
      let other;
      other = setInterval(() => res.write("."), 1000);
      req.on("close", () => [beat, other].forEach(clearInterval));
      chart.setInterval(5);
    });
    == node_modules/limiter/index.js
    setInterval(() => {}, 1000);`,
    `== app.py
    async def remind():
        while True:
            await asyncio.sleep(5)
    async def until_stopped(stop):
        while not stop.is_set():
            await asyncio.sleep(5)
    async def indirectly():
        await remind()
    async def read(queue):
        while True:
            await queue.get()
    class Mailer:
        async def flush(self):
            while self.is_running:
                await asyncio.sleep(1)
        def start(self):
            self.task = asyncio.create_task(self.flush())  # !
    mailer = Mailer()
    async def lifespan(app):
        task = asyncio.create_task(remind())  # !
        group.start_soon(until_stopped, stop)  # !
        asyncio.create_task(remind())  # weft: disposable
        asyncio.create_task(
            remind()
        )  # weft: disposable
        jobs = asyncio.gather(read(queue), indirectly())  # !
        asyncio.create_task(read(queue))
        mailer.start()
        yield
    @app.post("/")
    async def handle(request):
        asyncio.ensure_future(remind())  # !
        asyncio.create_task(until_stopped(request.stop))
        app.state.task = asyncio.create_task(remind())  # !
    @app.get("/ready")
    async def ready(request):
        async with create_task_group() as group:
            group.start_soon(remind)
        beat = asyncio.create_task(remind())`,
  ],
  "a name that is assigned many times takes no long search": [
    `== app.js
    export function find(query) { ${"query = query.where();".repeat(40)} }`,
    `== app.py
    def find(query): ${"query = query.where(); ".repeat(40)}`,
  ],
  "local names, clients of stores and disposable values pass": [
    `== app.js
    import { createClient } from "redis";
    const rows = [];
    const stores = { redis: createClient(), service: { add() {} } };
    const cache = new Map(); // weft: disposable
    const counted = []; // !
    // weft: disposable, because it only saves time
    let last = 0;
    app.get("/", (req, { rows }) => { rows.push(1); stores.redis.set("a"); stores.service.add(); app.set("b"); });
    app.get("/a", () => { cache.set(1, 2); counted.push(1); last++; const copy = [...rows]; copy.push(1); });
    == node_modules/redis/index.js
    const clients = [];
    export const createClient = () => clients.push(1);`,
    `== app.py
    rows = []
    stores = {"redis": connect()}
    session = Session()
    cache = {}  # weft: disposable
    counted = []  # !
    # weft: disposable, because it only saves time
    last = 0
    def show(rows):
        rows.append(1)
        stores["redis"].delete("a")
        session.add(1)
    def count():
        global last
        cache[1] = 2
        counted.append(1)
        last += 1
        copy = list(rows)
        copy.append(1)`,
  ],
};

for (const [rule, projects] of Object.entries(RULES)) {
  for (const [project, check] of projects.map((project, at) => [project, [ofJavaScript, ofPython][at]])) {
    for (const [start, lineEnd] of [
      ["", "\n"],
      ["\ufeff", "\r\n"],
    ]) {
      test(`${rule} (${check.name}, ${JSON.stringify(lineEnd)})`, () => {
        using folder = mkdtempDisposableSync(`${tmpdir()}/state-`);
        process.chdir(folder.path);

        const files = project.replace(/^ {4}/gm, "").split(/^== /m).slice(1);
        const marked = files.flatMap((file) => {
          const [name, ...lines] = file.split("\n");
          mkdirSync(dirname(name), { recursive: true });
          writeFileSync(name, start + lines.map((line) => line.replace(/ !$/, "")).join(lineEnd));
          return lines.flatMap((line, at) => (line.endsWith(" !") ? [`${name}:${at + 1}`] : []));
        });

        const found = check(files[0].split("\n")[0]);
        process.chdir(tmpdir());
        assert.deepEqual(found.map((line) => line.split(": ")[0]).sort(), marked.sort(), found.join("\n"));
      });
    }
  }
}
