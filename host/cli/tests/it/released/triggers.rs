//! Continues an ordered subscription whose stream and consumer a released build created.

use std::sync::Arc;

use weft_servers::{Nats, eventually, when};

use super::data::{copy, folder};
use super::releases_with;
use crate::support::{Weft, assert_has};

#[tokio::test]
async fn waiting_messages_of_a_released_ordered_subscription_are_handled_in_order_and_once() {
    for release in releases_with("ordered") {
        let streams = tempfile::tempdir().unwrap();
        copy(&release.join("jetstream"), &streams.path().join("jetstream"));
        let nats = Nats::start(&format!(
            "jetstream {{ store_dir: \"{}\" }}",
            streams.path().display()
        ));

        let host = Weft::host(
            &nats.url(),
            "ordered",
            &["--controller"],
            folder(&release, "ordered"),
        );
        let _readers = ["r1", "r2"].map(|name| {
            Weft::host(
                &nats.url(),
                name,
                &["--label", "role=reader"],
                Arc::new(tempfile::tempdir().unwrap()),
            )
        });

        // The first waiting message takes a second, in which the others must not overtake it.
        let heard = async |body: &str| host.get(&format!("/heard/{body}")).await.text().to_owned();
        eventually("a later message is handled", async || {
            when(heard("later").await, |count| count.ends_with(" steps"))
        })
        .await;
        assert_has(&heard("slow:1000").await, "1 steps");

        eventually("all are handled", async || {
            when(heard("later").await, |count| count == "4 steps")
        })
        .await;
        assert_eq!(heard("handled").await, "1 steps");
    }
}
