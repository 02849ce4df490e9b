//! The options of commands that need no running host.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::words;
use crate::support::guests::{COMMAND, HELLO};
use crate::support::lattice::one;
use crate::support::{assert_has, command, guest};

/// Runs a command in `folder`, checks its exit code, and returns its stdout and stderr.
#[track_caller]
fn run_in(folder: &Path, code: i32, line: &str) -> String {
    let output = command().args(words(line)).current_dir(folder).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn validate_applies_overlays_in_their_order_and_then_single_values() {
    let app = one("hello", HELLO);
    app.beside("bad.yaml", "actors: { hello: { limits: { timeout: soon } } }");
    app.beside("good.yaml", "actors: { hello: { limits: { timeout: 5s } } }");

    for (flags, code) in [
        ("--overlay good.yaml --overlay bad.yaml", 3),
        ("--overlay bad.yaml --overlay good.yaml", 0),
        ("--set actors.hello.limits.timeout=5s --overlay bad.yaml", 0),
    ] {
        run_in(
            app.path().parent().unwrap(),
            code,
            &format!("validate app.yaml {flags}"),
        );
    }
}

#[test]
fn command_runs_with_the_given_data_folder_memory_and_time() {
    let scratch = tempfile::tempdir().unwrap();
    let folder = scratch.path();
    fs::copy(guest(COMMAND), folder.join("job.wasm")).unwrap();

    run_in(folder, 0, "run job.wasm --data kept --memory 16MiB");
    assert!(folder.join("kept/host-id").exists());
    assert_has(&run_in(folder, 1, "run job.wasm --memory 1MiB"), "memory");

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let waits = format!("run job.wasm --timeout 300ms --allow tcp://{address} -- tcp {address}");
    let told = run_in(folder, 1, &waits);
    assert_has(&told, "did not answer in time");

    // The default limit of an actor would end the command with the same message, but only after 30 s.
    let elapsed_ms = told.split(' ').find_map(|word| word.strip_prefix("elapsed_ms="));
    assert!(elapsed_ms.unwrap().parse::<u64>().unwrap() < 29_000, "{told}");
}

#[test]
fn each_shell_gets_its_own_completions() {
    for (shell, part) in [
        ("elvish", "edit:completion"),
        ("fish", "complete -c weft"),
        ("powershell", "Register-ArgumentCompleter"),
        ("zsh", "#compdef weft"),
    ] {
        assert_has(&run_in(Path::new("."), 0, &format!("completions {shell}")), part);
    }
}

#[test]
fn files_of_a_lattice_have_the_given_regions_roles_and_addresses() {
    let scratch = tempfile::tempdir().unwrap();
    let folder = scratch.path();
    let read = |file: &str| fs::read_to_string(folder.join("prod").join(file)).unwrap();

    let servers = "eu=127.0.0.1,us=127.0.0.2,us=127.0.0.3,us=127.0.0.4";
    run_in(
        folder,
        0,
        &format!("lattice init prod --name blue --server {servers} --host us=a --jetstream us"),
    );
    assert_has(&read("hosts/a/host.yaml"), r#"lattice: "blue""#);
    assert_has(&read("hosts/a/host.yaml"), r#"region: "us""#);
    assert_has(&read("nats/127.0.0.2/nats.conf"), "store_dir");
    assert!(!read("nats/127.0.0.1/nats.conf").contains("store_dir"));
    assert_has(
        &run_in(folder, 3, "lattice jetstream prod --region eu"),
        "runs in us",
    );
    run_in(folder, 0, "lattice jetstream prod --region us");

    run_in(
        folder,
        0,
        "lattice add prod host b --region us --controller --address admin.test",
    );
    run_in(folder, 0, "lattice add prod pool c --region eu");
    let host = read("hosts/b/host.yaml");
    let pool = read("pools/c/host.yaml");
    for part in [
        r#"region: "us""#,
        "tls://127.0.0.2",
        "controller: true",
        "\nname:",
    ] {
        assert!(
            host.contains(part) && !pool.contains(part),
            "{part}: {host}{pool}"
        );
    }

    let encoded: String = read("hosts/b/admin.pem")
        .lines()
        .skip(1)
        .take_while(|line| !line.starts_with('-'))
        .collect();
    let certificate = BASE64_STANDARD.decode(encoded).unwrap();
    assert_has(&String::from_utf8_lossy(&certificate), "admin.test");
}
