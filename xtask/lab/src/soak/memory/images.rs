//! Guests with large initial memories in a container of 2 GiB: an Express app whose requests wait, and guests that write to all of
//! their image.

use std::process::Command;
use std::thread;
use std::time::Duration;

use xtask::sh;

use super::{Cgroup, Finding, Host, Subjects};

const LIMIT_MIB: u64 = 2_048;
const REQUESTS: usize = 500;

/// Creates the project `express` with the program in `$0`. Its test fills the cache of machine code.
const CREATE: &str = r#"rm -rf express; "$0" new express --lang js; cd express; "$0" build; npm install express@5
echo 'import express from "express";
express().get("/", (_, response) => setTimeout(() => response.json({ ok: true }), 20000)).listen(3000);' > api/app.js
"$0" test true"#;

const WRITER: &str = "\
apiVersion: weft/v1
name: writer
actors: { writer: { component: GUESTS/large-image.wasm } }
routes: [{ actor: writer, path: /writer }]
";

pub(super) fn run(subjects: &Subjects) -> anyhow::Result<Vec<Finding>> {
    let mut create = Command::new("sh");
    create
        .args(["-ec", CREATE])
        .arg(&subjects.weft)
        .current_dir(&subjects.scratch);
    sh::run("Building an Express app", Duration::from_mins(15), &mut create)?;

    let cgroup = Cgroup::make(LIMIT_MIB)?;
    let files = [
        subjects.scratch.join("express/app.yaml"),
        subjects.manifest("writer.yaml", WRITER)?,
    ];
    let mut host = Host::start_by(cgroup.command(&subjects.weft), subjects, "images", &files)?;

    let served = served_at_once(&host, "/");
    let waiting = Finding::new(
        "memory: waiting requests of an Express app",
        format!(
            "{served} served, {} of {LIMIT_MIB} MiB at most",
            cgroup.peak_mib()?
        ),
        format!("{REQUESTS} served"),
        served == REQUESTS,
    );

    let served = served_at_once(&host, "/writer?before=3000&mib=40&after=10000");
    let writing = Finding::new(
        "memory: guests that fill images of 40 MiB",
        format!(
            "{served} served, {} of {LIMIT_MIB} MiB at most",
            cgroup.peak_mib()?
        ),
        "some served, and the host lives",
        served > 0 && host.lives(),
    );
    Ok(vec![waiting, writing])
}

fn served_at_once(host: &Host, path: &str) -> usize {
    thread::scope(|scope| {
        let clients = Vec::from_iter((0..REQUESTS).map(|_| scope.spawn(|| host.status_of(path))));
        let statuses = clients.into_iter().filter_map(|client| client.join().ok()?.ok());
        statuses.filter(|status| status == "200").count()
    })
}
