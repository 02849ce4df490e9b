//! `weft blob put` and `weft blob get`.

use crate::recordings::replay::shell;
use crate::support::apps::component;
use crate::support::guests::BLOB;
use crate::support::{AppFile, Weft, assert_has};

const FILES: &str =
    "mkdir -p site/a/b; head -c 5000000 /dev/urandom >'site/a/b/é large'; echo one >site/one; : >site/empty";

fn app() -> AppFile {
    let guest = component(BLOB);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: shop
actors:
  web: {{ component: {guest}, links: {{ wasi:blobstore: {{ provider: files }} }} }}
providers:
  files: {{ capability: blob-store, backend: fs }}
  index: {{ capability: key-value, backend: memory }}
routes: [{{ actor: web }}]
"
    ))
}

#[tokio::test]
async fn files_and_folders_return_unchanged_and_actors_read_them() {
    let app = app();
    let weft = Weft::app(&app, &[]);
    let run = |code, commands: &str| shell(&app, Some(&weft), code, commands);

    let output = run(0, &format!("{FILES}; weft blob put shop site --container c"));
    assert_has(&output, "the container has no objects yet");
    assert_has(&output, "uploaded 3 objects");
    assert_eq!(weft.get("/object?container=c&name=one").await.text(), "one\n");
    run(0, "weft blob get shop / all --container c && diff -r site all");
    run(
        0,
        "weft blob get shop a/ part --container c && diff -r site/a part",
    );
    run(
        0,
        "weft blob put shop site/one b/two --container c && weft blob get shop b/two --container c && cmp two site/one",
    );

    run(
        0,
        "weft blob get shop one new/ --container c && cmp new/one site/one",
    );

    let both = "weft blob put shop site/one a --container c; weft blob get shop / both --container c";
    assert_has(&run(3, both), "`a` is both an object and a folder");
    run(0, "test ! -e both");

    // A download that fails leaves the file as it was.
    run(3, "weft blob get shop none site/one --container c");
    run(0, "diff -r site all");
}

#[tokio::test]
async fn name_of_an_object_cannot_lead_out_of_the_folder() {
    let app = app();
    let weft = Weft::app(&app, &[]);
    weft.send("POST", "/container?container=c", "").await;
    for name in ["first", "../outside"] {
        let reply = weft
            .send("PUT", &format!("/object?container=c&name={name}"), "text")
            .await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    }

    let output = shell(&app, Some(&weft), 3, "weft blob get shop / all --container c");
    assert_has(&output, "`../outside` is not a path within a folder");
    shell(&app, None, 0, "test ! -e all -a ! -e outside");
}

#[tokio::test]
async fn upload_to_a_workers_bucket_can_be_repeated_and_replaces_nothing() {
    let app = app();
    let weft = Weft::app(&app, &[]);
    let run = |code, commands: &str| shell(&app, Some(&weft), code, commands);
    let put = "weft blob put shop site --container c --r2";

    run(0, &format!("{FILES}; {put} && {put} && cp -r site before"));
    assert_has(
        &run(3, &format!("echo two >site/one; {put}")),
        "already has `one`",
    );
    run(
        0,
        "weft blob get shop / all --container c --r2 && diff -r before all",
    );

    for command in ["put shop site", "get shop / raw"] {
        assert_has(&run(3, &format!("weft blob {command} --container c")), "add --r2");
    }
}
