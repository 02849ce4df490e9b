//! Handle tables: their slots do not add up over invocations, and neither their content nor their size reaches the next invocation.

use super::{Form, attack, call, discarded, restored, serve};
use crate::support::{AppFile, Weft};

/// Starts a host with the actor `lender`, a composed component with an event loop, and with its caller `driver`.
fn serve_lender() -> Weft {
    let app = AppFile::new(
        "apiVersion: weft/v1\nname: app\nactors:\n  lender: { component: lender.wasm }
  driver: { component: driver.wasm, links: { 'test:state/lender': { actor: lender } } }",
    );
    app.beside("lender.wasm", wat::parse_str(include_str!("lender.wat")).unwrap());
    app.beside("driver.wasm", wat::parse_str(include_str!("driver.wat")).unwrap());
    Weft::app(&app, &[])
}

/// Calls a function of `driver`, and checks that the instance of its first call was restored.
async fn drive(weft: &Weft, function: &str, argument: u64) -> Option<u64> {
    let before = restored(weft, "lender").await;
    let result = call(weft, "driver", function, argument).await;

    assert!(restored(weft, "lender").await > before, "{function} {argument}");
    result
}

mod kernel {
    use super::*;

    #[tokio::test]
    async fn invocations_that_close_their_handles_never_use_up_the_limit() {
        const CALLS: u64 = 5_000;
        let churn = attack(
            "churn",
            "",
            "(local.set $seen (call $take (i32.const 10))) (call $give (i32.const 1) (i32.const 10))",
        );

        for (is_async, is_composed) in [(false, false), (true, false), (false, true), (true, true)] {
            let form = Form {
                is_async,
                is_composed,
            };
            let weft = serve(&[&churn], form, "timeout: 120s", &[]);
            assert_eq!(call(&weft, "churn", "repeat", CALLS).await, Some(0));
            assert!(restored(&weft, "churn").await > CALLS * 9 / 10);
            assert_eq!(discarded(&weft, "churn", "failed").await, 0);
        }
    }

    #[tokio::test]
    async fn composed_guest_cannot_lend_a_handle_of_an_earlier_invocation() {
        let weft = serve_lender();

        for handle in 1..=5 {
            assert_eq!(drive(&weft, "steal", handle).await, None, "{handle}");
        }
    }

    #[tokio::test]
    async fn room_for_handles_does_not_depend_on_the_threads_and_streams_of_an_earlier_invocation() {
        let weft = serve_lender();
        let fits = async |streams: u64, handles: u64| {
            drive(&weft, "measure", streams << 16 | handles).await.is_some()
        };

        let mut most = 1_024;
        while !fits(0, most).await {
            most -= 1;
            assert!(most > 980, "an instance has too little room");
        }
        for streams in [1, 5, 20] {
            assert_eq!(
                [fits(streams, most).await, fits(streams, most + 1).await],
                [true, false],
                "{streams}"
            );
        }
    }
}
