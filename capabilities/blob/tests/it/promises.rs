//! Writes, copies and moves in the cloud, while other writes overlap or the server answers in unusual ways.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures::TryStreamExt as _;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use weft_blob::{CloudBlobStore, CloudOptions, Service};
use weft_capabilities::{BlobError, BlobStore, BlobWriter, Container, Listing, Object};
use weft_servers::{Azure, S3};

use crate::{azure, s3};

/// More MiB than one part has.
const LARGE: usize = 6;

async fn begin(store: &dyn BlobStore, object: &Object, byte: u8, mib: usize) -> Box<dyn BlobWriter> {
    let mut writer = store.write(Some(object)).await.unwrap();
    for _ in 0..mib {
        writer.write(vec![byte; 1 << 20].into()).await.unwrap();
    }
    writer
}

async fn assert_has(store: &dyn BlobStore, object: &Object, byte: u8, mib: usize) {
    let read = store.read(object, 0..u64::MAX).await.unwrap();
    let chunks: Vec<Bytes> = read.chunks.try_collect().await.unwrap();
    assert!(
        chunks.concat() == vec![byte; mib << 20],
        "{} has other bytes",
        object.name()
    );
}

async fn keeps_its_promises(options: CloudOptions) {
    let folder = TempDir::new().unwrap();
    let open = |options: &CloudOptions| CloudBlobStore::open(options, folder.path()).unwrap();
    let (store, container) = (open(&options), Container::shared("c").unwrap());
    store.create_container(&container).await.unwrap();

    for (name, other_mib) in [("InternalError", 1), ("SlowDown", LARGE)] {
        let object = container.object(name).unwrap();
        let last = begin(&store, &object, 1, LARGE).await;
        begin(&store, &object, 2, other_mib)
            .await
            .commit(&object)
            .await
            .unwrap();
        last.commit(&object).await.unwrap();
        assert_has(&store, &object, 1, LARGE).await;
    }

    let object = container.object("late").unwrap();
    let late = begin(&store, &object, 1, LARGE).await;
    store.delete_container(&container).await.unwrap();
    let committed = late.commit(&object).await;
    assert!(
        matches!(committed, Err(BlobError::NoSuchContainer)),
        "{committed:?}"
    );
    store.create_container(&container).await.unwrap();
    let page = store.list_objects(&container, Listing::default()).await.unwrap();
    assert!(page.names.is_empty(), "{page:?}");

    let plain = open(&CloudOptions {
        is_plain: true,
        ..options.clone()
    });
    let [one, other] = [("inbox", "scan"), ("/", "inbox/scan")]
        .map(|(container, name)| Container::shared(container).unwrap().object(name).unwrap());
    begin(&plain, &one, 3, 1).await.commit(&one).await.unwrap();
    plain.move_object(&other, &one).await.unwrap();
    assert_has(&plain, &one, 3, 1).await;

    for is_plain in [false, true] {
        let mistyped = open(&CloudOptions {
            bucket: "mistyped".to_owned(),
            is_plain,
            ..options.clone()
        });
        let found = mistyped.object_info(&one).await;
        assert!(
            matches!(&found, Err(BlobError::Unavailable(why)) if why.contains("the bucket does not exist")),
            "{found:?}"
        );
    }
}

/// Moves an object on a server that answers each request with 200, and with the headers and the body that `answer` returns
/// for the request's line. The emulators never fail late. Returns the outcome, and whether the source was deleted.
async fn move_on(
    service: Service,
    answer: impl Fn(&str) -> (&'static str, &'static str) + Send + 'static,
) -> (Result<(), BlobError>, bool) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = CloudOptions {
        endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
        is_plain: true,
        ..CloudOptions::new(service, "bucket")
    };
    let deletes = Arc::new(AtomicUsize::new(0));
    let counted = deletes.clone();
    let mut server = JoinSet::new();
    server.spawn(async move {
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                assert!(stream.read_line(&mut head).await.unwrap() > 0);
            }
            let len = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; len.map_or(0, |len| len.parse().unwrap())];
            stream.read_exact(&mut body).await.unwrap();
            counted.fetch_add(
                usize::from(head.starts_with("POST") || head.starts_with("DELETE")),
                Relaxed,
            );
            let (headers, body) = answer(&head);
            let reply = format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\netag: 1\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
                 content-length: {}\r\n{headers}\r\n{body}",
                body.len()
            );
            stream.write_all(reply.as_bytes()).await.unwrap();
        }
    });
    let folder = TempDir::new().unwrap();
    let store = CloudBlobStore::open(&options, folder.path()).unwrap();
    let [from, to] = ["from", "to"].map(|name| Container::shared("c").unwrap().object(name).unwrap());
    (store.move_object(&from, &to).await, deletes.load(Relaxed) > 0)
}

#[tokio::test]
async fn move_deletes_its_source_only_after_a_confirmed_copy() {
    for body in [
        "<Error><Code>ServiceUnavailable</Code></Error>",
        "  ",
        "<CopyObjectResult/>",
    ] {
        let service = Service::S3 {
            region: "us-east-1".to_owned(),
            access: Some((S3::ID.to_owned(), S3::KEY.to_owned())),
            session_token: None,
            is_virtual_hosted: false,
        };
        let answer = move |head: &str| {
            (
                "",
                if head.starts_with("PUT") {
                    body
                } else {
                    "<DeleteResult><Deleted><Key>c/from</Key></Deleted></DeleteResult>"
                },
            )
        };
        let (moved, is_deleted) = move_on(service, answer).await;
        let is_copied = body.contains("CopyObjectResult");
        assert_eq!(
            (moved.is_ok(), is_deleted),
            (is_copied, is_copied),
            "{body}: {moved:?}"
        );
    }
    for end in ["x-ms-copy-status: failed\r\n", "x-ms-copy-status: success\r\n"] {
        let service = Service::Azure {
            account: Azure::ACCOUNT.to_owned(),
            access_key: Some(Azure::KEY.to_owned()),
        };
        let requests = AtomicUsize::new(0);
        let answer = move |_: &str| match requests.fetch_add(1, Relaxed) {
            0..3 => ("x-ms-copy-status: pending\r\n", ""),
            _ => (end, ""),
        };
        let (moved, is_deleted) = move_on(service, answer).await;
        assert_eq!(is_deleted, end.contains("success"), "{end}: {moved:?}");
    }
}

mod services {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn s3_keeps_its_promises_for_overlapping_writes_odd_names_and_missing_places() {
        let server = S3::start();
        keeps_its_promises(s3::options(&server)).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn azure_keeps_its_promises_for_overlapping_writes_odd_names_and_missing_places() {
        let server = Azure::start();
        keeps_its_promises(azure::options(&server)).await;
    }
}
