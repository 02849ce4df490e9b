//! Tests copies of a control store on hosts that are not controllers.

#![allow(clippy::unwrap_used, reason = "a test that can't go on fails")]

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use proptest::prelude::*;
use tokio::time::Instant;
use weft_control::Store;
use weft_lattice::control::messages::{Records, RecordsReply, RecordsRequest};
use weft_lattice::control::replica::{FollowResult, answer, follow};
use weft_lattice::control::{
    Change, CommitError, Compare, ControlStore, Entry, Event, Expected, Index, Op, RANGE_LEN_MAX, Relation,
    Replica, TakeOver, Transaction,
};
use weft_lattice::envelope::Failure;

fn store() -> (tempfile::TempDir, Store) {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(&folder.path().join("control.redb"), "host").unwrap();
    (folder, store)
}

async fn put(store: &Store, key: &str, value: &[u8]) {
    let transaction = Transaction::by("test").put(key, value.to_vec());
    store.commit(transaction).await.unwrap();
}

/// Follows `store` until the copy is up to date (`None`), or is refused by a store, whose id is returned.
async fn catch_up(replica: &Replica, store: &Store) -> Option<String> {
    let call = |request: Bytes, _| {
        async move { Ok::<_, Failure>(answer(store, &request, Instant::now(), usize::MAX).await.unwrap()) }
            .boxed()
    };
    let (ended, mut end) = tokio::sync::mpsc::unbounded_channel();
    let told = |followed: FollowResult<'_>| match followed {
        FollowResult::Changed => {}
        FollowResult::Same => drop(ended.send(None)),
        FollowResult::Refused(store) => drop(ended.send(Some(store.to_owned()))),
        FollowResult::Failed(error) => panic!("{error}"),
    };
    tokio::select! {
        biased;
        end = end.recv() => end.unwrap(),
        () = follow(replica, call, told) => unreachable!("it never ends"),
    }
}

async fn all_of(store: &dyn ControlStore) -> (Vec<Entry>, Index) {
    let mut all = Vec::new();
    let mut after = None::<String>;
    loop {
        let (page, index) = store.range("", after.as_deref(), RANGE_LEN_MAX).await.unwrap();
        after = page.last().map(|entry| entry.key.clone());
        all.extend(page);
        if after.is_none() {
            return (all, index);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_has_every_entry_at_the_stores_own_indices_also_of_many_pages() {
    let (_folder, store) = store();
    for group in 0..3 {
        let mut transaction = Transaction::by("test");
        for key in 0..900 {
            transaction.ops.push(Op::Put {
                key: format!("{group}/{key:04}"),
                value: vec![7; 600].into(),
            });
        }
        store.commit(transaction).await.unwrap();
    }
    let replica = Replica::default();
    assert_eq!(catch_up(&replica, &store).await, None);
    assert_eq!(all_of(&replica).await, all_of(&store).await);
    put(&store, "more", b"1").await;
    put(&store, "more", b"2").await;
    assert_eq!(catch_up(&replica, &store).await, None);
    assert_eq!(all_of(&replica).await, all_of(&store).await);

    let kept = Replica::from_bytes(&replica.to_bytes().into()).unwrap();
    assert_eq!(all_of(&kept).await, all_of(&store).await);
    assert_eq!(kept.position(), replica.position());
    assert_eq!(kept.position().store, store.origin().store);
}

#[tokio::test(start_paused = true)]
async fn a_new_copy_is_read_however_often_the_store_changes_meanwhile() {
    let (_folder, store) = store();
    for group in 0..4 {
        let mut transaction = Transaction::by("test");
        for key in 0..900 {
            transaction.ops.push(Op::Put {
                key: format!("{:04}", group * 900 + key),
                value: vec![7; 600].into(),
            });
        }
        store.commit(transaction).await.unwrap();
    }
    let replica = Replica::default();
    let calls = std::cell::Cell::new(0);
    let call = |request: Bytes, _| {
        let store = store.clone();
        let call = calls.replace(calls.get() + 1);
        async move {
            // Changes entries that were read, that will be read, and that are new; the last calls find it at rest.
            if call < 40 {
                put(&store, &format!("{:04}", call * 97), b"changed").await;
                let gone = format!("{:04}", 3_599 - call * 53);
                store.commit(Transaction::by("test").delete(gone)).await.unwrap();
                put(&store, &format!("new/{call}"), b"1").await;
            }
            Ok::<_, Failure>(
                answer(&store, &request, Instant::now(), usize::MAX)
                    .await
                    .unwrap(),
            )
        }
        .boxed()
    };
    let (ended, mut end) = tokio::sync::mpsc::unbounded_channel();
    let told = |followed: FollowResult<'_>| {
        let has_changed = matches!(followed, FollowResult::Changed);
        ended.send((has_changed, calls.get())).unwrap();
    };
    tokio::select! {
        biased;
        first = end.recv() => {
            let (has_changed, calls) = first.unwrap();
            assert!(has_changed && calls < 40, "it was read after {calls} calls");
        }
        () = follow(&replica, call, told) => unreachable!("it never ends"),
    }
    // After the change that was under way.
    put(&store, "last", b"1").await;
    assert_eq!(catch_up(&replica, &store).await, None);
    assert!(all_of(&replica).await == all_of(&store).await, "the copy differs");
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_store_that_was_empty_counts_as_the_store_does() {
    let (_folder, store) = store();
    let replica = Replica::default();
    assert_eq!(catch_up(&replica, &store).await, None);
    put(&store, "a", b"1").await;
    assert_eq!(catch_up(&replica, &store).await, None);
    assert_eq!(all_of(&replica).await, all_of(&store).await);
}

#[tokio::test(start_paused = true)]
async fn another_store_is_refused_though_its_index_fits_until_it_takes_the_place() {
    let (_one, first) = store();
    let (_two, second) = store();
    put(&first, "old", b"1").await;
    let replica = Replica::default();
    assert_eq!(catch_up(&replica, &first).await, None);
    let before = all_of(&replica).await;
    let mut watch = replica.watch(before.1).unwrap();
    for _ in 0..3 {
        put(&second, "new", b"1").await;
        assert_eq!(
            catch_up(&replica, &second).await,
            Some(second.origin().store.clone())
        );
        assert_eq!(all_of(&replica).await, before);
    }

    let copied = replica.position();
    let taken = TakeOver {
        replaced: vec![(copied.store, copied.index)],
        ..TakeOver::default()
    };
    second.take_over(taken).await.unwrap();
    assert_eq!(catch_up(&replica, &second).await, None);
    assert_eq!(all_of(&replica).await.0, all_of(&second).await.0);
    assert_eq!(replica.position().index, second.index());
    assert!(
        watch.next().now_or_never().unwrap().is_err(),
        "a watcher has to read it again"
    );
    // The first store has replaced nothing.
    assert_eq!(
        catch_up(&replica, &first).await,
        Some(first.origin().store.clone())
    );
}

#[tokio::test(start_paused = true)]
async fn takeover_whose_condition_fails_changes_nothing() {
    let (_folder, store) = store();
    put(&store, "fence", b"1").await;
    let before = all_of(&store).await;
    let expecting = |key: &str| TakeOver {
        entries: Some(Vec::new()),
        compare: vec![Compare {
            key: key.to_owned(),
            expected: Expected::Absent,
        }],
        ..TakeOver::default()
    };

    let refused = store.take_over(expecting("fence")).await;
    assert!(
        matches!(refused, Err(CommitError::Conflict { .. })),
        "{refused:?}"
    );
    assert_eq!(all_of(&store).await, before);

    store.take_over(expecting("other")).await.unwrap();
    assert_ne!(all_of(&store).await.0, before.0);
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_was_put_back_does_not_undo_what_a_copy_has() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("control.redb");
    let backup = folder.path().join("backup.redb");
    let replica = Replica::default();
    let early = Replica::default();
    let store = Store::open(&path, "host").unwrap();
    put(&store, "a", b"1").await;
    assert_eq!(catch_up(&early, &store).await, None);
    drop(store);
    std::fs::copy(&path, &backup).unwrap();
    let store = Store::open(&path, "host").unwrap();
    put(&store, "b", b"1").await;
    put(&store, "c", b"1").await;
    assert_eq!(catch_up(&replica, &store).await, None);
    drop(store);

    std::fs::rename(&backup, &path).unwrap();
    let store = Store::open(&path, "host").unwrap();
    let before = all_of(&replica).await;
    // Behind the copy, level with it, and ahead of it.
    for _ in 0..4 {
        assert!(
            catch_up(&replica, &store).await.is_some(),
            "at {:?}",
            store.index()
        );
        put(&store, "d", b"1").await;
    }
    assert_eq!(all_of(&replica).await, before);

    // A copy that was not ahead of the backup continues.
    assert_eq!(catch_up(&early, &store).await, None);
    assert_eq!(all_of(&early).await, all_of(&store).await);
}

#[tokio::test(start_paused = true)]
async fn a_store_goes_on_with_the_entries_of_a_copy() {
    let (_one, lost) = store();
    let (_two, empty) = store();
    put(&lost, "a", b"1").await;
    put(&lost, "b", b"2").await;
    let newest = Replica::default();
    let older = Replica::default();
    assert_eq!(catch_up(&older, &lost).await, None);
    put(&lost, "a", b"3").await;
    assert_eq!(catch_up(&newest, &lost).await, None);

    let position = newest.position();
    let index = empty.take_over(newest.take_over()).await.unwrap();
    assert!(index > position.index);
    for copy in [&newest, &older, &Replica::default()] {
        assert_eq!(catch_up(copy, &empty).await, None);
        assert_eq!(all_of(copy).await.0, all_of(&empty).await.0);
    }
    let values: Vec<_> = all_of(&newest)
        .await
        .0
        .into_iter()
        .map(|entry| entry.value)
        .collect();
    assert_eq!(values, ["3", "2"]);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_continues_from_a_copy_replaces_all_that_were_replaced_before() {
    let (_one, first) = store();
    let (_two, second) = store();
    let (_three, third) = store();
    put(&first, "a", b"1").await;
    let of_first = Replica::default();
    let of_second = Replica::default();
    assert_eq!(catch_up(&of_first, &first).await, None);
    second.take_over(of_first.take_over()).await.unwrap();
    assert_eq!(catch_up(&of_second, &second).await, None);
    let stored = Replica::from_bytes(&of_second.to_bytes().into()).unwrap();
    third.take_over(stored.take_over()).await.unwrap();
    // This copy missed the second store entirely.
    assert_eq!(catch_up(&of_first, &third).await, None);
    assert_eq!(all_of(&of_first).await.0, all_of(&third).await.0);
    // A host that was the controller starts from its store.
    let of_store = Replica::of_store(&second).await.unwrap();
    assert_eq!(all_of(&of_store).await, all_of(&second).await);
    assert_eq!(catch_up(&of_store, &third).await, None);
}

#[tokio::test]
async fn a_copy_takes_no_change_and_says_who_does() {
    let error = Replica::default()
        .commit(Transaction::by("test").put("a", "b"))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("controller"), "{error}");
}

#[test]
fn a_file_that_is_no_copy_is_refused() {
    let whole = Replica::default().to_bytes();
    for bytes in [&b""[..], b"\0\0\0\x09abc", &whole[..whole.len() - 1]] {
        assert!(
            Replica::from_bytes(&Bytes::copy_from_slice(bytes)).is_err(),
            "{bytes:?}"
        );
    }
}

proptest! {
    #[test]
    fn what_was_sent_is_read_and_no_bytes_make_it_panic(
        bytes in proptest::collection::vec(any::<u8>(), 0..200), cut in 0_usize..100,
    ) {
        let bytes = Bytes::from(bytes);
        let _ = RecordsReply::decode(&bytes);
        let _ = RecordsRequest::decode(&bytes);
        let _ = Replica::from_bytes(&bytes);
        let event = Event {
            index: Index(7),
            by: "test".to_owned(),
            changes: vec![
                Change { key: "a".to_owned(), value: Some(bytes) },
                Change { key: "b".to_owned(), value: None },
            ],
        };
        let reply = RecordsReply {
            store: "s".to_owned(),
            epoch: 5,
            relation: Some(Relation::Replaced),
            records: Records::Events(vec![Arc::new(event)]),
        };
        let whole = reply.encode();
        prop_assert_eq!(RecordsReply::decode(&whole), Ok(reply));
        let _ = RecordsReply::decode(&whole.slice(..cut.min(whole.len())));
    }
}
