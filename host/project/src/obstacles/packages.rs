//! The packages and standard modules that cannot work in an actor, each with an alternative.

use super::{Obstacles, Runtime, Subject, pattern, stores};

const SCHEDULES: &str = "needs a process that keeps running: use the manifest's `schedules`";
const JOBS: &str = "needs a process that keeps running: use jobs";
const CACHE: &str =
    "keeps its entries in memory by default, which starts empty in each request: use a key-value store";
const METRICS: &str = "counts in memory, which starts empty in each request: the host counts requests, and adds up the counters \
    of OpenTelemetry's API";
/// These packages raise no error in an actor, and so they fail its build.
const SILENT: [&str; 4] = [SCHEDULES, JOBS, CACHE, METRICS];

const FILES: &str = "writes files, which an actor cannot: use a blob store, or Postgres";

/// The names of a row are separated by spaces.
const OF_NODE: [(&str, &str); 16] = [
    (
        "@prisma/client sql.js satori @resvg/resvg-wasm @electric-sql/pglite",
        "needs WebAssembly: use Drizzle or Kysely, or deploy that module as an actor",
    ),
    (
        "sqlite sqlite3 better-sqlite3 libsql",
        "contains native code: use pg, or @weft/sdk/sql with a `sqlite` provider",
    ),
    (
        "@node-rs/bcrypt @node-rs/argon2",
        "contains native code: use bcrypt or argon2, which Weft replaces",
    ),
    (
        "sharp canvas",
        "contains native code: process images in an actor in Rust",
    ),
    (
        "ws socket.io express-ws @fastify/websocket @hono/node-ws",
        "keeps connections in memory: use @weft/sdk/push",
    ),
    (
        "node-cache lru-cache quick-lru keyv memory-cache apicache cache-manager @nestjs/cache-manager @fastify/caching",
        CACHE,
    ),
    (
        "node-cron cron croner node-schedule toad-scheduler @fastify/schedule @nestjs/schedule",
        SCHEDULES,
    ),
    (
        "bull bullmq @nestjs/bull @nestjs/bullmq agenda pg-boss graphile-worker",
        JOBS,
    ),
    (
        "puppeteer playwright child_process",
        "starts processes: use an external provider",
    ),
    (
        "cluster worker_threads piscina",
        "needs threads or processes: remove it, because the host runs requests in parallel",
    ),
    (
        "mongodb mongoose connect-mongo",
        "needs connections that outlast a request: use Postgres, or an external provider",
    ),
    ("lowdb nedb formidable session-file-store", FILES),
    (
        "winston-daily-rotate-file rotating-file-stream",
        "writes files, which an actor cannot: log to the console",
    ),
    (
        "pg-listen pg-copy-streams",
        "needs `LISTEN` or `COPY`, which the SQL link denies: use messages, or `INSERT`",
    ),
    (
        "prom-client express-prom-bundle fastify-metrics @hono/prometheus @willsoto/nestjs-prometheus",
        METRICS,
    ),
    (
        "@fastify/under-pressure",
        "measures a process: remove it, because the host sheds load",
    ),
];
const NEED_SOCKETS: &str = "amqplib ioredis kafkajs mysql mysql2 nodemailer postgres redis @fastify/redis";
/// An ORM loads its driver by a name in its settings.
const ORMS: &str = "sequelize sequelize-typescript typeorm knex";
const DRIVERS: [&str; 5] = ["pg", "sqlite3", "better-sqlite3", "mysql", "mysql2"];

const OF_PYTHON: [(&str, &str); 14] = [
    (
        "apscheduler flask_apscheduler schedule aiocron aioschedule rocketry",
        SCHEDULES,
    ),
    (
        "celery rq arq dramatiq huey taskiq",
        "opens sockets, which an actor in Python does not have: use jobs",
    ),
    (
        "asyncpg databases tortoise",
        "needs asyncpg, which works only as a driver in SQLAlchemy's addresses: use SQLAlchemy or psycopg",
    ),
    (
        "cryptography Crypto nacl",
        "contains native code: use hashlib and hmac, and HS256 for tokens",
    ),
    ("orjson ujson", "contains native code: use json"),
    (
        "numpy pandas scipy sklearn matplotlib PIL cv2 lxml torch grpc magic",
        "contains native code: use a package in pure Python, or an actor in Rust",
    ),
    (
        "sqlite3 aiosqlite shelve tinydb",
        "keeps its data in a file, which an actor cannot write: use Postgres, or weft_sdk.sql",
    ),
    (
        "pymongo motor beanie mongoengine flask_pymongo pymysql MySQLdb mysql",
        "opens sockets, which an actor in Python does not have: use Postgres",
    ),
    (
        "redis aioredis flask_redis pymemcache",
        "opens sockets, which an actor in Python does not have: use weft_sdk.kv",
    ),
    (
        "smtplib aiosmtplib flask_mail flask_mailman fastapi_mail emails aiohttp pika kafka",
        "opens sockets, which an actor in Python does not have: use an HTTP API with httpx or requests",
    ),
    (
        "flask_socketio socketio flask_sock",
        "keeps connections in memory: use weft_sdk.push",
    ),
    ("cachetools aiocache", CACHE),
    (
        "prometheus_client prometheus_flask_exporter prometheus_fastapi_instrumentator django_prometheus starlette_exporter",
        METRICS,
    ),
    (
        "distutils imp cgi crypt imghdr pipes asyncore",
        "is not part of the actor's Python 3.15: use its replacement",
    ),
];

/// The packages that need a link, the beginning of that link's key, and an example of it.
const NEED_LINKS: [(&str, &str, &str); 2] = [
    (
        "pg @fastify/postgres psycopg psycopg2 sqlalchemy sqlmodel flask_sqlalchemy",
        "weft:sql",
        "weft:sql: { provider: db }",
    ),
    (
        "axios got node-fetch requests httpx",
        "wasi:http",
        "wasi:http/outgoing-handler: { allow: [\"https://HOST\"] }",
    ),
];

/// Whether a package would do nothing in an actor, without an error.
pub(super) fn is_silent(name: &str) -> bool {
    let silent = OF_NODE
        .iter()
        .chain(&OF_PYTHON)
        .filter(|(_, reason)| SILENT.contains(reason));
    let mut names = silent
        .flat_map(|(names, _)| names.split(' '))
        .chain(stores::caches());
    names.any(|listed| listed == name)
}

pub(super) fn check(subject: &Subject<'_>, obstacles: &mut Obstacles) {
    let Subject { code, build, .. } = subject;
    let table: &[_] = match build.runtime {
        Runtime::Node => &OF_NODE,
        Runtime::Python => &OF_PYTHON,
    };

    let mut used = code.packages.clone();
    if code.imports(ORMS) {
        // Projects keep other drivers for their tests.
        let driver = DRIVERS.into_iter().find(|driver| code.declared.contains(*driver));
        used.extend(driver.map(|driver| (driver.to_owned(), "package.json".to_owned())));
    }

    for (name, place) in used {
        let is_in = |names: &str| names.split(' ').any(|listed| listed == name);

        if let Some((_, reason)) = table.iter().find(|(names, _)| is_in(names)) {
            if SILENT.contains(reason) {
                obstacles.add_silent(place, &name, reason);
            } else {
                obstacles.add_package(place, &name, reason);
            }
        } else if build.runtime == Runtime::Node && is_in(NEED_SOCKETS) && !subject.has_link("wasi:sockets") {
            let reason = "opens connections: add the link `wasi:sockets: { allow: [\"tcp://HOST:PORT\"] }`";
            obstacles.add_package(place, &name, reason);
        } else if let Some((_, key, example)) = NEED_LINKS.iter().find(|(names, ..)| is_in(names))
            && build.main.is_some()
            && !subject.has_link(key)
        {
            obstacles.add_package(
                place,
                &name,
                &format!("needs a link: add `{example}` to the actor's `links`"),
            );
        }
    }

    if code.imports("fastapi_utils fastapi_restful") {
        check_module(
            subject,
            obstacles,
            r"fastapi_\w+\.tasks\s+import",
            "repeat_every",
            SCHEDULES,
        );
    }

    // Django's cache is in memory, unless the settings name the only other backend that an actor can reach.
    let mut sources = code.sources.iter();
    if code.imports("django") && !sources.any(|source| source.code.contains("backends.db.DatabaseCache")) {
        let import = r"django\.core(\.cache\s+import|\s+import\s+cache)";
        check_module(subject, obstacles, import, "django.core.cache", CACHE);
    }
}

/// Finds a silent module within a package of Python that works otherwise. `import` matches the code after `from`.
fn check_module(subject: &Subject<'_>, obstacles: &mut Obstacles, import: &str, name: &str, reason: &str) {
    let import = pattern(&format!(r"\bfrom\s+{import}\b(\s*\([^)]*\))?"));

    for source in &subject.code.sources {
        let imports = source.find(&import);
        for (at, _) in imports.filter(|(_, found)| !source.is_marked(found.get_match().range())) {
            obstacles.add_silent(source.place(at), name, reason);
        }
    }
}
