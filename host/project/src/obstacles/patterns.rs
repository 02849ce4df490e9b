//! The code that cannot work in an actor: written files, threads, and changes of the schema.

use super::{Obstacles, Runtime, Subject, pattern};

const WRITES_FILE: &str = "this code writes a file, which an actor cannot: use a blob store, or a database";
const LOGS_TO_FILE: &str = "this logger writes a file, which an actor cannot: log to the console";
const CHANGES_SCHEMA: &str = "this code changes the schema, but an actor has no moment at which that happens once: use the \
    provider's `migrations`";
const READS_FILE: &str = "this code reads files, but the actor has none: list them in its `files`";
const STATEMENT_OF_SCHEMA: &str =
    r#"(?i)['"`](?:[^'"`]*[;\n])?\s*((create|alter)\s+(table|extension|(unique\s+)?index)\b|do\s+\$\w*\$)"#;

/// When the code of a rule is an obstacle.
#[derive(Clone, Copy)]
enum Condition {
    Always,
    /// The project imports one of these packages.
    Imports(&'static str),
    /// The actor has no `files`.
    HasNoFiles,
    /// The actor of an existing project has no link for HTTP requests.
    HasNoHttpLink,
}

use Condition::{Always, HasNoFiles, HasNoHttpLink, Imports};

const OF_NODE: [(Condition, &str, &str); 15] = [
    (
        HasNoHttpLink,
        r"(\bawait|\breturn|=>?)\s*fetch\(",
        "fetch needs a link: add `wasi:http/outgoing-handler: { allow: [\"https://HOST\"] }` to the actor's `links`",
    ),
    (
        Imports("fs fs-extra"),
        r"\b((write|append|copy)File(Sync)?|createWriteStream|(mkdir|unlink|rename|rm)Sync)\(|\bfs\w*(\.promises)?\.(mkdir|unlink|rename|rm)\(",
        WRITES_FILE,
    ),
    (
        Imports("multer"),
        r"\bdiskStorage\(|\bmulter\(\s*\{\s*dest\b",
        WRITES_FILE,
    ),
    (
        Imports("express-fileupload"),
        r"\.mv\(|\buseTempFiles:\s*true",
        WRITES_FILE,
    ),
    (
        Imports("@fastify/multipart"),
        r"\.saveRequestFiles\(",
        WRITES_FILE,
    ),
    (Imports("winston"), r"\btransports\.File\(", LOGS_TO_FILE),
    (
        Imports("pino pino-http fastify hono-pino"),
        r"\btransport:\s*(\{\s*targets?\b|[^{\n]*\?)|\bpino\.transport\(",
        "a transport of pino needs a thread: remove it in production, where the host reads the lines of JSON",
    ),
    (
        Imports("sequelize sequelize-typescript"),
        r"\.sync\(\s*[{)]",
        CHANGES_SCHEMA,
    ),
    (
        Imports("typeorm @nestjs/typeorm"),
        r"\b(synchronize|migrationsRun):\s*true",
        CHANGES_SCHEMA,
    ),
    (
        Imports("knex drizzle-orm kysely connect-pg-simple"),
        r"\.migrate\.latest\(|\bawait migrate\(|\.migrateToLatest\(|\.schema\s*\.createTable\(|\bcreateTableIfMissing:\s*true",
        CHANGES_SCHEMA,
    ),
    (
        Imports("pg postgres @fastify/postgres"),
        STATEMENT_OF_SCHEMA,
        CHANGES_SCHEMA,
    ),
    (
        HasNoFiles,
        r#"\b(express\.static|serveStatic|readFile(Sync)?|createReadStream|sendFile|YAML\.load)\(|['"](view engine|@fastify/(static|view)|swagger-jsdoc)['"]"#,
        READS_FILE,
    ),
    (
        Imports("crypto"),
        r"\b(create(Cipheriv|Decipheriv|Sign|Verify|ECDH)|generateKeyPair\w*)\(",
        "node:crypto has no ciphers and no signatures: use crypto.subtle",
    ),
    (
        Imports("jsonwebtoken @fastify/jwt passport-jwt express-jwt"),
        r#"['"][REP]S(256|384|512)['"]"#,
        "this package can sign and verify only with HMAC, such as HS256: use jose",
    ),
    (
        Always,
        r"\bnew (WebSocket|Worker)\(|\bWebAssembly\.(compile|instantiate)",
        "the engine has no WebSocket, Worker or WebAssembly: use @weft/sdk/push, or another actor",
    ),
];

const OF_PYTHON: [(Condition, &str, &str); 10] = [
    (
        Imports("threading concurrent multiprocessing"),
        r"\b(Thread|Timer|Process|Pool|ProcessPoolExecutor)\(|\.submit\(",
        "an actor has no threads: use jobs, the manifest's `schedules`, or tasks of asyncio",
    ),
    (
        Imports("subprocess"),
        r"\bsubprocess\.\w+\(",
        "an actor cannot start processes: use an external provider",
    ),
    (
        Always,
        r#"\bopen\([^\n]*,\s*(mode=)?['"][wax][bt+]*['"]|\.(write_text|write_bytes|mkdir|makedirs|unlink)\(|\bos\.(remove|rename)\(|\bNamedTemporaryFile\(|\.save\([^\n]*path"#,
        WRITES_FILE,
    ),
    (
        Always,
        r#"\b\w*FileHandler\(|\bbasicConfig\([^)]*\bfilename=|\blogger\.add\(\s*f?['"]"#,
        LOGS_TO_FILE,
    ),
    (Always, r"\.create_all\b|\bcommand\.upgrade\(", CHANGES_SCHEMA),
    (
        Imports("psycopg psycopg2 sqlalchemy"),
        STATEMENT_OF_SCHEMA,
        CHANGES_SCHEMA,
    ),
    (
        Imports("fastapi starlette"),
        r"\basyncio\.run\(|\.run_until_complete\(",
        "a second event loop cannot run within an ASGI app, because an actor has no threads: use `async def` and `await`",
    ),
    (
        Always,
        r"\.websocket\(",
        "the WebSockets of ASGI are not available: use weft_sdk.push",
    ),
    (
        Imports("jwt jose flask_jwt_extended authlib"),
        r#"['"]([EP]S|RS)(256|384|512)['"]"#,
        "this algorithm needs the native package cryptography: use HS256, or let the route's `jwt` verify tokens",
    ),
    (
        Imports("fastapi"),
        r"\b(ORJSON|UJSON)Response\b",
        "this response needs native code: use JSONResponse",
    ),
];

pub(super) fn check(subject: &Subject<'_>, obstacles: &mut Obstacles) {
    let rules: &[_] = match subject.build.runtime {
        Runtime::Node => &OF_NODE,
        Runtime::Python => &OF_PYTHON,
    };

    for (condition, code, text) in rules {
        let applies = match condition {
            Always => true,
            Imports(names) => subject.code.imports(names),
            HasNoHttpLink => subject.build.main.is_some() && !subject.has_link("wasi:http"),
            HasNoFiles => subject.actors.iter().all(|actor| actor.files.is_empty()),
        };
        let Some(wanted) = applies.then(|| pattern(code)) else {
            continue;
        };

        for source in &subject.code.sources {
            for (at, _) in source.find(&wanted) {
                obstacles.add(source.place(at), (*text).to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_patterns_are_valid_and_need_some_code() {
        for (_, code, _) in OF_NODE.iter().chain(&OF_PYTHON) {
            assert!(!pattern(code).is_match(""), "{code}");
        }
    }
}
