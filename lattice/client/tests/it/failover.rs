//! Servers that shut down or fail.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::StreamExt as _;
use weft_nats_client::{Client, Settings, Subscriber, Tls};
use weft_servers::{Certificate, Nats, Proxy};

use super::{LONG, connect, publish, settings, until_reached};

/// The numbers in the first `count` messages.
async fn numbers(messages: &mut Subscriber, count: usize) -> Vec<usize> {
    let mut numbers = Vec::new();
    while numbers.len() < count
        && let Ok(message) = tokio::time::timeout(Duration::from_secs(10), messages.next()).await
    {
        numbers.push(
            String::from_utf8_lossy(&message.unwrap().payload)
                .parse()
                .unwrap(),
        );
    }
    numbers
}

/// Has `server` enter lame duck mode, and waits until `peer` reaches the subscriptions of `moving` on the next one.
async fn leave(server: &Nats, moving: &Client, peer: &Client) {
    let old = moving.current();
    server.enter_lame_duck_mode();
    weft_servers::eventually("the client has another connection", async || {
        !Arc::ptr_eq(&old, &moving.current())
    })
    .await;
    until_reached(peer, moving).await;
}

#[tokio::test]
async fn far_replies_are_in_doubt_for_a_while_after_any_server_has_left() {
    let servers: [Nats; 2] = Nats::start_cluster("");
    let (moving, _) = connect(settings(&servers[0].url())).await;
    let (staying, _) = connect(settings(&servers[1].url())).await;
    let in_doubt = || [&moving, &staying].map(Client::may_lose_far_replies);
    assert_eq!(in_doubt(), [false; 2]);

    leave(&servers[0], &moving, &staying).await;
    assert_eq!(in_doubt(), [true; 2]);

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(45)).await;
    assert_eq!(in_doubt(), [false; 2]);
}

#[tokio::test]
async fn late_copy_on_the_new_connection_is_skipped_whenever_it_is_read() {
    let [leaving, second] = Nats::start_cluster("lame_duck_grace_period: \"25s\"");
    let line = Proxy::to(second.port());
    let servers = [leaving.url(), format!("127.0.0.1:{}", line.port())];
    let (moving, _) = connect(Settings {
        servers: servers.map(|url| url.parse().unwrap()).into(),
        options: Arc::new(|options, _| options.retain_servers_order().ignore_discovered_servers()),
        ..settings(&leaving.url())
    })
    .await;
    let (peer, _) = connect(settings(&second.url())).await;
    let mut eager = moving.subscribe("numbers", None).await.unwrap();
    let mut slow = moving.subscribe("numbers", None).await.unwrap();
    let old = moving.current();
    leave(&leaving, &moving, &peer).await;
    until_reached(&moving, &peer).await;

    // The clock stands still while a blocking task runs, so the window of duplicates stays open on a slow machine too.
    let (holds_clock, held) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || held.recv());
    tokio::time::pause();
    line.cut();
    for number in 0..10 {
        publish(&peer, "numbers", number.to_string()).await.unwrap();
    }
    // The copies arrive after the overlap.
    tokio::time::advance(Duration::from_millis(600)).await;
    old.flush().await;
    line.heal();
    let mut echo = moving.subscribe("echo", None).await.unwrap();
    publish(&moving, "echo", "").await.unwrap();
    echo.next().await.unwrap();
    tokio::time::resume();
    drop(holds_clock);

    // The slow reader comes after the window of duplicates.
    let last = async {
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        publish(&peer, "numbers", "10").await.unwrap();
    };
    let (read_at_once, ()) = tokio::join!(numbers(&mut eager, 11), last);
    let expected = Vec::from_iter(0..11);
    assert_eq!(read_at_once, expected);
    assert_eq!(numbers(&mut slow, 11).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn announced_server_is_accepted_with_a_certificate_for_the_configured_name() {
    let folder = tempfile::tempdir().unwrap();
    let files = Certificate::for_name(folder.path(), "localhost");
    let config = format!(
        "tls {{ cert_file: {:?}, key_file: {:?} }}",
        files.certificate, files.key
    );
    let [mut first, _second] = Nats::start_cluster(&config);
    let with_tls = |host: &str| Settings {
        tls: Tls {
            authorities: vec![files.authority.clone()],
            ..Tls::default()
        },
        ..settings(&format!("tls://{host}:{}", first.port()))
    };
    assert!(Client::connect(with_tls("127.0.0.1"), |_| {}).await.is_err());
    let (client, losses) = connect(with_tls("localhost")).await;
    first.kill();
    let is_back = async {
        weft_servers::eventually("the client has reconnected", async || {
            losses.load(Relaxed) != 0 && client.is_connected()
        })
        .await;
    };
    tokio::time::timeout(LONG, is_back).await.unwrap();
    until_reached(&client, &client).await;
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn equal_messages_are_no_duplicates_and_a_held_connection_stays_for_its_reply() {
        let [leaving, second] = Nats::start_cluster("lame_duck_grace_period: \"25s\"");
        let moving = connect(settings(&leaving.url())).await.0;
        let peer = connect(settings(&second.url())).await.0;
        let mut ticks = moving.subscribe("ticks", None).await.unwrap();
        until_reached(&peer, &moving).await;
        for _ in 0..50 {
            publish(&peer, "ticks", "7").await.unwrap();
        }
        until_reached(&peer, &moving).await;
        let old = moving.current();
        leave(&leaving, &moving, &peer).await;
        // Through the overlap and the window of duplicates, and for as long as a slow call takes.
        for _ in 0..100 {
            publish(&peer, "ticks", "7").await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        publish(&peer, "ticks", "8").await.unwrap();
        assert_eq!(
            numbers(&mut ticks, 151).await,
            [[7; 150].as_slice(), &[8]].concat()
        );
        assert!(old.is_connected());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_message_is_lost_repeated_or_reordered_when_a_lame_duck_is_left() {
        let [mut leaving, second, _third] = Nats::start_cluster("lame_duck_grace_period: \"3s\"");
        let (moving, losses) = connect(settings(&leaving.url())).await;
        let (peer, _) = connect(settings(&second.url())).await;
        let mut plain = moving.subscribe("plain", None).await.unwrap();
        let mut group = moving.subscribe("group", Some("g")).await.unwrap();
        let mut back = peer.subscribe("back", None).await.unwrap();
        until_reached(&peer, &moving).await;
        until_reached(&moving, &peer).await;

        let mut count = 0;
        while !leaving.is_over() {
            if count == 100 {
                leaving.enter_lame_duck_mode();
            }
            for (client, subject) in [(&peer, "plain"), (&peer, "group"), (&moving, "back")] {
                publish(client, subject, count.to_string()).await.unwrap();
            }
            count += 1;
            if count % 10 == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        let mut of_group = numbers(&mut group, count).await;
        // NATS splits the messages of a group between the two connections, so they have no order.
        of_group.sort_unstable();
        for (name, found) in [
            ("plain", numbers(&mut plain, count).await),
            ("back", numbers(&mut back, count).await),
            ("group", of_group),
        ] {
            let wrong = found.iter().enumerate().find(|(at, number)| at != *number);
            assert_eq!((found.len(), wrong), (count, None), "{name}");
        }
        assert_eq!(losses.load(Relaxed), 0);
    }
}
