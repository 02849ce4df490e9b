//! Sends randomly damaged requests, and request forms that broke other servers, to the HTTP ingress, the admin API and
//! the monitor of a real host. After each batch the host must respond, be the same process, and have logged no panic.

mod admin;
mod conversation;
#[path = "../../../../../compose/fuzz/src/damage.rs"]
mod damage;
mod http1;
mod http2;

use std::fmt::Debug;
use std::path::Path;

use futures::future::join_all;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Runtime;

use self::conversation::{ask, check, converse, exchange};
use crate::support::guests::{CALLEE, CALLER, ECHO};
use crate::support::{AppFile, Weft, guest};

/// Conversations that run at the same time.
const BATCH_LEN: usize = 32;
/// Batches for each test. `PROPTEST_CASES` sets a higher number, as `cargo xtask soak` does.
const BATCHES: u32 = 6;

/// A host under test, with the runtime of its clients.
struct FuzzedHost {
    weft: Weft,
    runtime: Runtime,
    _app: AppFile,
}

fn assert_no_panic(log: &str) {
    assert_eq!(log.lines().find(|line| line.contains("panicked")), None);
}

impl FuzzedHost {
    fn start(args: &[&str]) -> Self {
        let app = AppFile::new(&format!(
            "apiVersion: weft/v1\nname: fuzz\nactors:\n  echo:\n    component: {}\n  callee:\n    component: {}\n    links: {{ test:call/echo: {{ actor: callee }} }}\n  caller:\n    component: {}\n    links: {{ test:call/echo: {{ actor: callee }} }}\nroutes:\n  - {{ actor: echo }}\n",
            guest(ECHO).display(),
            guest(CALLEE).display(),
            guest(CALLER).display(),
        ));
        let args: Vec<_> = ["--head-timeout", "2s", "--idle-timeout", "2s"]
            .into_iter()
            .chain(args.iter().copied())
            .collect();
        Self {
            weft: Weft::app(&app, &args),
            runtime: Runtime::new().unwrap(),
            _app: app,
        }
    }

    /// Sends bytes to a TCP address of the host and returns the response.
    async fn tcp(&self, key: &str, bytes: &[u8]) -> Vec<u8> {
        let address = self.weft.ready[key].as_str().unwrap();
        let address = address.split("//").last().unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        let answer = converse(stream, bytes).await;
        check(bytes, &answer);
        answer
    }

    /// Sends bytes that the host must answer to its HTTP listener, and returns the answer.
    async fn ask(&self, bytes: &[u8]) -> Vec<u8> {
        ask(TcpStream::connect(self.weft.http).await.unwrap(), bytes).await
    }

    /// Sends bytes to the admin socket and returns the response.
    async fn socket(&self, bytes: &[u8]) -> Vec<u8> {
        let stream = UnixStream::connect(self.weft.data.path().join("admin.sock"))
            .await
            .unwrap();
        let answer = converse(stream, bytes).await;
        check(bytes, &answer);
        answer
    }

    /// Asserts that the host still responds, is the same process, and has logged no panic.
    async fn assert_healthy(&self) {
        let socket = UnixStream::connect(self.weft.data.path().join("admin.sock")).await;
        let request = b"GET /v1/host HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        let status = exchange(socket.unwrap(), request).await;
        let status = String::from_utf8_lossy(&status).into_owned();
        let pid = format!("\"pid\":{}", self.weft.ready["pid"]);
        assert!(
            status.starts_with("HTTP/1.1 200") && status.contains(&pid),
            "{status}"
        );
        assert_eq!(self.weft.get("/headers").await.status, 200);
        assert_no_panic(&self.weft.log());
    }

    /// Runs batches of conversations, one for each generated input.
    fn batches<T: Debug>(mut self, inputs: impl Strategy<Value = T>, talk: impl AsyncFn(&Self, &T)) {
        let cases = std::env::var_os("PROPTEST_CASES").map_or(BATCHES, |_| ProptestConfig::default().cases);
        let config = ProptestConfig {
            failure_persistence: None,
            ..ProptestConfig::with_cases(cases)
        };
        let batch = proptest::collection::vec(inputs, BATCH_LEN);
        let talked = TestRunner::new(config).run(&batch, |batch| {
            self.runtime.block_on(async {
                join_all(batch.iter().map(|input| talk(&self, input))).await;
                self.assert_healthy().await;
            });
            Ok(())
        });
        talked.unwrap_or_else(|error| panic!("{error}"));

        // The log of the last batch is complete only when the host has stopped.
        assert_no_panic(&self.weft.final_log());
    }
}

/// The requests in `tests/fuzz/` from which inputs are generated.
fn seeds(target: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/fuzz")
        .join(target);
    let mut files: Vec<_> = std::fs::read_dir(folder)
        .unwrap()
        .map(|file| file.unwrap().path())
        .collect();
    files.sort();
    files.iter().map(|file| std::fs::read(file).unwrap()).collect()
}
