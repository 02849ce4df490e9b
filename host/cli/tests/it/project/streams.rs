//! Forms, stopped streams and marked spans in Hono and FastAPI, with the default limits.

mod languages {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;
    use weft_servers::eventually;

    use crate::project::Folder;
    use crate::support::{Weft, full, request, send};

    /// Builds and serves the actor in `file` of `tests/rules/frameworks`. The command `install` adds its packages.
    fn serve(language: &str, file: &str, install: &str) -> (Folder, Weft) {
        let project = Folder::empty();
        project.run(&format!(
            "weft new . --lang {language} --with blob-store; cp '{}/tests/rules/frameworks/{file}' api/; {install}; weft build",
            env!("CARGO_MANIFEST_DIR")
        ));
        let data = tempfile::tempdir().unwrap().into();
        let weft = Weft::up(&[project.0.path().join("app.yaml")], &[], &[], data);
        (project, weft)
    }

    async fn stop_stream(weft: &Weft, path: &str) {
        let mut client = TcpStream::connect(weft.http).await.unwrap();
        client
            .write_all(format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes())
            .await
            .unwrap();
        client.read_u8().await.unwrap();
    }

    async fn only_the_marked_request_has_failed(weft: &Weft) {
        weft.wait_until_idle().await;
        let failed = async || weft.metric("weft_http_failed_responses_total").await;
        assert_eq!(failed().await, Some(0.0), "{}", weft.log());

        assert_eq!(weft.get("/mark").await.status, 200);
        eventually("the request has failed", async || failed().await == Some(1.0)).await;
    }

    #[tokio::test]
    async fn hono_stores_a_large_form_and_cleans_up_after_a_stopped_stream() {
        let (_project, weft) = serve("js", "app.js", "npm install hono @opentelemetry/api");

        // Three copies fit into the default memory, but four do not.
        let file = Vec::from_iter((b'a'..=b'z').cycle().take(75_000_000));
        let head = b"--b\r\ncontent-disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n";
        for path in ["/echo", "/store"] {
            let form = request("POST", path).header("content-type", "multipart/form-data; boundary=b");
            let reply = send(
                weft.http,
                form.body(full([head, &file[..], b"\r\n--b--\r\n"].concat()))
                    .unwrap(),
            )
            .await;
            assert!(reply.body == file, "{path}: {}", weft.log());
        }

        // This is more than the actor's memory.
        assert_eq!(
            weft.send("PUT", "/upload", vec![0; 300_000_000]).await.text(),
            "300000000"
        );

        stop_stream(&weft, "/stream").await;
        weft.wait_for_log("the usage is stored").await;
        only_the_marked_request_has_failed(&weft).await;
    }

    #[tokio::test]
    async fn fastapi_runs_finally_and_background_tasks_after_a_stopped_stream() {
        let (_project, weft) = serve(
            "python",
            "app.py",
            "printf 'fastapi\\nopentelemetry-api\\n' >requirements.txt",
        );

        for (pause, count) in [("0.02", 1), ("600.0", 2)] {
            stop_stream(&weft, &format!("/stream?pause={pause}")).await;
            weft.wait_for_log(&format!("the task has run after a pause of {pause}"))
                .await;
            assert_eq!(weft.log().matches("the usage is stored").count(), count);
        }
        only_the_marked_request_has_failed(&weft).await;
    }
}
