//! `weft dev`.

use weft_servers::eventually;

use super::{APP, Folder};
use crate::support::guests::{CALLEE, CALLER, FAULT, HELLO, KV, SECRET};
use crate::support::{assert_has, get, guest};

#[test]
fn a_change_of_each_packed_file_is_served() {
    let project = Folder::of(HELLO);
    let files = [
        "public/ignored.css",
        "public/.well-known/hidden.txt",
        "public/page.wasm",
        "public/node_modules/a.js",
    ];
    for file in files {
        project.write(file, "1");
    }
    project.write(".gitignore", "*.css");
    project.write(
        "app.yaml",
        &APP.replace("sources:", "files: [public]\n    sources:"),
    );
    let mut dev = project.open("weft dev");
    dev.served();
    for file in files.into_iter().chain(["public/new.log"]) {
        project.write(file, "2");
        dev.served();
    }
}

#[tokio::test]
async fn static_files_are_reloaded_even_if_git_ignores_them() {
    let project = Folder::empty();
    project.write(
        "app.yaml",
        "{ apiVersion: weft/v1, name: site, routes: [{ files: dist }] }",
    );
    project.write(".gitignore", "dist");
    let mut dev = project.open("weft dev");
    dev.wait_for("waiting for a change");
    for page in ["first", "second"] {
        project.write("dist/index.html", page);
        assert_eq!(get(dev.served(), "/").await.text(), page);
    }
}

#[tokio::test]
async fn requests_get_503_until_the_first_build_is_served() {
    let project = Folder::of(HELLO);
    project.write(
        "app.yaml",
        &APP.replace("actor: web }", "actor: web, path: /web }"),
    );
    project.write("src/step", "until [ -e go ]; do sleep 0.05; done");
    let mut dev = project.open("weft dev");

    let line = dev.wait_for("listening on");
    let address = line.split(['/', ';']).find_map(|word| word.parse().ok()).unwrap();
    assert_eq!(
        get(address, "/web").await.problem(),
        (503, "not-built".to_owned())
    );

    project.write("go", "");
    assert_eq!(
        get(dev.served(), "/").await.problem(),
        (404, "no-route".to_owned())
    );
}

#[test]
fn comment_in_the_manifest_reads_no_component() {
    // A custom section of 16 MiB makes the component larger than everything else that the processes read.
    let padding = r"printf '\000\200\200\200\010' >>web.wasm; head -c 16777216 /dev/zero >>web.wasm";
    let manifest = APP.replace("$name.wasm web.wasm", &format!("$name.wasm web.wasm; {padding}"));
    let project = Folder::of(HELLO);
    project.write("app.yaml", &manifest);
    let mut dev = project.open("sh -c 'echo $$ >pid; exec weft dev'");
    dev.served();

    let read_len = || -> u64 {
        let lines = project.run("dev=$(cat pid); for id in $dev $(cat /proc/$dev/task/$dev/children); do grep rchar /proc/$id/io; done");
        lines.split_whitespace().flat_map(str::parse::<u64>).sum()
    };
    let before = read_len();
    project.write("app.yaml", &format!("{manifest}# A comment.\n"));
    dev.served();

    let len = read_len() - before;
    assert!(before > 16 << 20 && len < 4 << 20, "{before} and {len} bytes");
}

#[test]
fn deploy_refuses_only_a_component_that_was_built_from_other_sources() {
    let project = Folder::of(HELLO);
    let host = crate::support::Weft::start(&[], &[]);
    let copy = "cd $(mktemp -d -p .); cp ../app.yaml ../web.wasm* .";

    for (act, is_refused) in [
        ("weft build".to_owned(), false),
        ("touch -t 202001010000 web.wasm".to_owned(), false),
        (format!("{copy}; cp -r ../src ."), false),
        (format!("{copy}; cp -r ../src .; echo >>src/step"), true),
        ("echo >>src/step".to_owned(), true),
        (copy.to_owned(), false),
        // A package manager writes its lock file during the first build.
        (
            "echo touch src/lock >src/step; weft build; grep -q uncertain web.wasm.stamp".to_owned(),
            false,
        ),
        ("echo >>src/step".to_owned(), true),
        ("cp $GUESTS/config.wasm web.wasm".to_owned(), false),
        ("weft build; echo >>src/step; rm web.wasm.stamp".to_owned(), false),
    ] {
        let told = project.run(&format!(
            "{act}; weft deploy app.yaml --data {:?} || echo failed",
            host.data.path()
        ));
        assert_eq!(
            told.contains("has changed since the build of web"),
            is_refused,
            "{act}: {told}"
        );
        assert_eq!(told.contains("failed"), is_refused, "{act}: {told}");
    }
}

#[test]
fn fresh_start_refuses_a_folder_that_another_host_has_used() {
    let project = Folder::of(HELLO);
    let data = crate::support::Weft::start(&[], &[]).stop();

    let told = project.fails(&format!(
        "cp -r {:?} .weft; weft dev --fresh --http 127.0.0.1:0",
        data.path()
    ));
    assert!(told.contains("--fresh has deleted nothing"), "{told}");
    project.run("test -s .weft/root.key");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn the_last_good_build_is_served_until_there_is_a_better_one() {
        let project = Folder::of(HELLO);
        project.write("src/step", "false");
        let mut dev = project.open("weft dev");
        dev.wait_for("nothing is served yet");
        project.write("src/step", "");
        let address = dev.served();
        for (file, text, reason) in [
            ("src/guest", "none", "the build of web failed"),
            ("src/guest", CALLER, "nothing is linked"),
            ("app.yaml", "name: [", "app.yaml:"),
            (
                "app.yaml",
                &APP.replace("sources:", "probe: /trap\n    sources:"),
                "nothing is linked",
            ),
            ("src/guest", FAULT, "failed and was rolled back"),
        ] {
            project.write(file, text);
            dev.wait_for(reason);
            dev.wait_for("still serves the old build");
            assert_has(get(address, "/plain").await.text(), "Hello");
            assert_has(&dev.wait_for("GET /plain 200  web"), "[old build]");
        }
        project.write("app.yaml", &APP.replace("name: app", "name: renamed"));
        dev.served();
        assert_eq!(get(address, "/ok").await.text(), "ok\n");
        assert!(!dev.wait_for("GET /ok 200").contains("old"));
    }

    #[tokio::test]
    async fn a_request_is_one_line_with_its_calls_and_its_cause() {
        let project = Folder::of(CALLER);
        let link = "links: { test:call: { actor: back } }";
        let callee = format!(
            "{link}\n  back: {{ component: {}, {link} }}",
            guest(CALLEE).display()
        );
        project.write(
            "app.yaml",
            &APP.replace("links: { wasi:keyvalue: { provider: keys } }", &callee),
        );
        let mut dev = project.open("weft dev");
        let address = dev.served();
        for (path, part, count) in [
            ("/deep?n=2", "(echo.deep ", 3),
            ("/repeat?n=30", "(30 × echo.bytes ", 1),
            ("/trap", "failed)  cause in back: ", 1),
            ("/trap", "the callee was asked to trap", 1),
        ] {
            get(address, path).await;
            let line = dev.wait_for("GET /");
            assert_eq!(line.matches(part).count(), count, "{line}");
        }
    }

    #[tokio::test]
    async fn a_save_during_a_build_is_served_and_a_build_that_writes_its_sources_does_not_loop() {
        let project = Folder::of(HELLO);
        project.write("src/step", "echo waiting; until test -e go; do sleep 0.05; done");
        let mut dev = project.open("weft dev");
        dev.wait_for("waiting");
        project.write("src/guest", FAULT);
        project.write("go", "");
        dev.served();
        assert_eq!(get(dev.served(), "/ok").await.text(), "ok\n");
        project.write("src/step", "echo more >> src/generated");
        dev.wait_for("src/generated changes during each build");

        project.write("src/step", "sh -c 'echo $$ sleeps; exec sleep 600'");
        let child = format!("/proc/{}/exe", dev.wait_for("sleeps").split(' ').next().unwrap());
        dev.interrupt().unwrap();
        eventually("the build has ended", async || {
            std::fs::read_link(&child).is_err()
        })
        .await;
    }

    #[tokio::test]
    async fn data_stays_between_runs_unless_they_are_fresh() {
        let project = Folder::of(KV);
        for (command, status) in [("weft dev", 404), ("weft dev", 200), ("weft dev --fresh", 404)] {
            let mut dev = project.open(command);
            assert_eq!(get(dev.served(), "/default/a").await.status, status, "{command}");
            project.run("weft kv set app a 1");
            assert_has(&project.fails("weft dev --fresh"), "is in use");
            dev.interrupt().unwrap();
        }
    }

    #[tokio::test]
    async fn secrets_follow_the_env_file_and_are_never_printed() {
        let project = Folder::of(SECRET);
        project.write(
            "app.yaml",
            &APP.replace("sources:", "secrets: { key: secret:mail-key }\n    sources:"),
        );
        let mut dev = project.open("weft dev");
        dev.wait_for("add MAIL_KEY=VALUE to .env");
        dev.served();
        for (text, value) in [
            ("MAIL_KEY=hunter1", "hunter1"),
            (
                "\u{feff}# mail\r\n\r\nexport mail_key = 'hunter $2'\r\n",
                "hunter $2",
            ),
        ] {
            project.write(".env", text);
            assert_has(get(dev.served(), "/key").await.text(), value);
        }
        project.write(".env", "A=1\nMAIL_KEY: hunter3\n");
        dev.wait_for(".env:2: expected NAME=VALUE");
        project.write(".env", "");
        assert!(!get(dev.served(), "/key").await.text().contains("hunter"));
        assert!(!dev.interrupt().unwrap().contains("hunter"));
    }

    #[test]
    fn saved_migrations_run_at_once_in_sqlite_and_not_on_a_server() {
        let project = Folder::of(HELLO);
        let server = weft_servers::Postgres::start();
        let databases = format!(
            "providers:
  file: {{ capability: sql, migrations: db, backend: sqlite }}
  server: {{ capability: sql, migrations: db, backend: postgres, config: {{ url: '{}' }} }}",
            server.url()
        );
        let app = APP.replace("providers:", &databases);
        project.write("app.yaml", &app);
        project.write("db/1.sql", "CREATE TABLE t AS SELECT 1 AS n");
        let mut dev = project.open("weft dev");
        dev.served();
        project.write("db/2.sql", "DELETE FROM t");
        dev.served();
        project.write("db/3.sql", "wrong");
        dev.wait_for("still serves the old build");
        project.write("app.yaml", &app.replace("name: app", "name: renamed"));
        dev.wait_for("still serves the old build");
        for (provider, rows) in [("file", "n\n"), ("server", "n\n1\n")] {
            assert_eq!(
                project.run(&format!("weft sql app --provider {provider} 'select n from t'")),
                rows
            );
        }
    }
}
