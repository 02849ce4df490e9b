//! `env`, `args` and `files` of deployed actors.

use std::os::unix::fs::symlink;

use weft_servers::{Nats, Registry};

use super::{ask, serve_with_secret, service};
use crate::support::{AppFile, Weft, assert_has};

/// An app with these `files`. Each file beside it has its own path as its text.
fn app(files: &str) -> AppFile {
    let app = AppFile::new(&service(&format!("files: [{files}]"), ""));
    std::fs::create_dir_all(app.path().with_file_name("site/deep")).unwrap();
    for path in [
        "site/a.txt",
        "site/b.psd",
        "site/.env",
        "site/.env.local",
        "site/deep/c.txt",
        "top.txt",
    ] {
        app.beside(path, path);
    }
    app
}

#[tokio::test]
async fn variables_have_secrets_that_no_command_shows() {
    let app = AppFile::new(&service(
        "env: { KEY: 'redis://:${secret:key}@db' }, args: [-v]",
        "",
    ));
    let mut weft = serve_with_secret(&app, "app/key", "hidden").await;
    assert_eq!(
        ask(&weft, "/env", "").await,
        r#"[("KEY", "redis://:hidden@db")] ["web", "-v"]"#
    );
    assert!(!(weft.cli(&["get", "actors", "--output", "json"]).await + &weft.final_log()).contains("hidden"));
}

#[tokio::test]
async fn link_that_leaves_its_folder_is_named_and_one_to_a_skipped_file_is_refused() {
    let weft = Weft::start(&[], &[]);
    for (files, target, code, said) in [
        ("site", "a.txt", 0, ""),
        (
            "site",
            "../top.txt",
            0,
            "site/link leads out of its folder to ../top.txt",
        ),
        ("site", "../.env", 3, "to .env, which is left out"),
        ("site/link", "../.env", 3, "to .env, which is left out"),
        ("site, .env", "../.env", 0, "site/link leads out of its folder"),
        ("site", ".env.local", 3, "to .env.local, which is left out"),
        ("site", "../.git", 3, "to .git, which is left out"),
        ("site/link", "../.git", 3, "to .git, which is left out"),
        ("site", "b.psd", 3, "to site/b.psd, which is left out"),
    ] {
        let app = app(&format!("{files}, '!**/*.psd'"));
        symlink("top.txt", app.path().with_file_name(".env")).unwrap();
        app.beside(".git/config", "");
        symlink(target, app.path().with_file_name("site/link")).unwrap();
        let told = weft.cli_fails(code, &["deploy", &app.arg()]).await;
        assert_has(&told, said);
        assert_eq!(told.contains("symbolic link"), !said.is_empty(), "{told}");
    }
}

#[tokio::test]
async fn unread_listings_of_a_folder_block_no_threads() {
    let weft = Weft::app(&app("site, top.txt, 'site/*:/'"), &[]);
    let listed = futures::future::join_all((0..4).map(|_| ask(&weft, "/list/200", ""))).await;
    assert_has(
        &listed[3],
        "b.psd DescriptorType::RegularFile, site DescriptorType::Directory, top.txt",
    );
}

#[tokio::test]
async fn entries_select_and_place_files() {
    let all = app("./site/, '!**/*.psd', 'site/*.txt:/flat', 'top.txt:/etc/x', '*.txt'");
    symlink("nothing", all.path().with_file_name("site/dangling.psd")).unwrap();
    let weft = Weft::app(&all, &[]);
    for (path, source) in [
        ("site/deep/c.txt", "site/deep/c.txt"),
        ("flat/a.txt", "site/a.txt"),
        ("etc/x", "top.txt"),
        ("top.txt", "top.txt"),
    ] {
        assert_eq!(ask(&weft, &format!("/file/{path}"), "").await, source);
    }
    for path in [
        "site/b.psd",
        "site/.env",
        "site/.env.local",
        "flat/deep/c.txt",
        "app.yaml",
        "../../host-id",
    ] {
        assert_has(&ask(&weft, &format!("/file/{path}"), "").await, "ErrorCode::");
    }
    let linked = app("site");
    let outside = app("");
    symlink(outside.path(), linked.path().with_file_name("site/out")).unwrap();
    let broken = app("site");
    symlink("nothing", broken.path().with_file_name("site/broken")).unwrap();
    for (app, reason) in [
        (linked, "out of the app's folder"),
        (broken, "No such file or directory"),
        (app("'*.png'"), "no file matches"),
        (app("missing"), "app.yaml:5"),
    ] {
        assert_has(&weft.cli_fails(3, &["deploy", &app.arg()]).await, reason);
    }
}

#[tokio::test]
async fn files_belong_to_their_revision_and_reach_other_hosts() {
    let nats = Nats::start("");
    let app = app("top.txt");
    let data = || tempfile::tempdir().unwrap().into();
    let first = Weft::host(&nats.url(), "h1", &["--controller"], data());
    for text in ["one", "two", "three"] {
        app.beside("top.txt", text);
        first.cli(&["deploy", &app.arg()]).await;
        assert_eq!(ask(&first, "/file/top.txt", "").await, text);
    }
    first.cli(&["artifacts", "gc"]).await;
    first.cli(&["rollback", "app", "--to", "1"]).await;
    let second = Weft::host(&nats.url(), "h2", &[], data());
    second.cli_until(&["get", "actors"], "app/web").await;
    second.wait_for_log("engine for WASI 0.3").await;
    first.cli(&["actor", "place", "web", "--host", "h2"]).await;
    assert_eq!(ask(&second, "/file/top.txt", "").await, "one");
}

mod services {
    use super::*;

    #[tokio::test]
    async fn files_come_from_an_artifact_in_a_registry_or_on_the_host() {
        let registry = Registry::start();
        let source = app("");
        let weft = Weft::start(&[], &[]);
        let folder = source.arg().replace("app.yaml", "site");
        let reference = format!("oci://{}/site:1", registry.address());
        weft.cli(&["push", &folder, "--to", &reference]).await;
        let digest = weft.cli(&["push", &folder]).await;
        for (entry, path) in [
            (format!("'{reference}:/www'"), "/file/www/a.txt"),
            (digest, "/file/a.txt"),
        ] {
            weft.cli(&["deploy", &app(entry.trim()).arg()]).await;
            assert_eq!(ask(&weft, path, "").await, "site/a.txt");
        }
        assert_eq!(
            ask(&Weft::up(&[], &[], &[], weft.kill()), "/file/a.txt", "").await,
            "site/a.txt"
        );
    }
}
