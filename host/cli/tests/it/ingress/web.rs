//! The options of routes. The scenarios that need a browser or clients from npm are in `observability/console/tests/web/`,
//! because they share the console's tools.

mod files;
mod guards;
mod sites;

use std::process::Command;

use weft_servers::{Postgres, python};

use crate::support::guests::PUSHER;
use crate::support::{AppFile, Reply, Weft, empty, guest, request, send};
use crate::telemetry::console::run_with;

/// An app whose actor `api` is the guest `pusher`.
pub(crate) fn pusher(routes: &str) -> AppFile {
    let component = guest(PUSHER).display().to_string();
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: web
actors:
  api: {{ component: {component}, links: {{ wasmcloud:messaging: {{ provider: events }} }} }}
providers:
  events: {{ capability: messaging, backend: lattice }}
routes: {routes}
"
    ))
}

/// Sends a request such as `GET /` with these headers.
async fn ask(weft: &Weft, line: &str, headers: &[(&str, &str)]) -> Reply {
    let (method, path) = line.split_once(' ').unwrap();
    let request = headers
        .iter()
        .fold(request(method, path), |request, (name, value)| {
            request.header(*name, *value)
        });
    send(weft.http, request.body(empty()).unwrap()).await
}

#[test]
#[ignore = "takes minutes: `cargo xtask soak --only pairs` runs it"]
fn all_pairs_of_options_work_in_a_browser() {
    run_with(&["web/pairs.js"], &[]);
}

#[test]
#[ignore = "builds three components: `cargo xtask soak --only conduit` runs it"]
fn conduit_works_on_both_databases_and_pushes_comments_across_hosts_and_a_deploy() {
    run_with(&["web/conduit.js", &Postgres::start().url()], &[]);
}

mod browser {
    use super::*;

    #[test]
    fn websockets_work_with_the_client_of_python() {
        let weft = Weft::app(&pusher("[{ actor: api, push: true }]"), &[]);
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/websocket.py");
        let status = Command::new(python("websockets"))
            .args([script, &format!("ws://{}/", weft.http)])
            .status();
        assert!(status.unwrap().success(), "{}", weft.log());
    }

    #[test]
    fn websockets_work_with_the_client_of_node() {
        run_with(&["web/push.js", "protocol"], &[]);
    }

    #[test]
    fn streams_and_long_polls_receive_the_messages_of_their_app() {
        run_with(&["web/push.js", "streams"], &[]);
    }

    #[test]
    fn held_connections_have_limits() {
        run_with(&["web/push.js", "limits"], &[]);
    }

    #[test]
    fn held_connections_follow_deploys_and_providers_and_end_with_a_drain() {
        run_with(&["web/push.js", "changes"], &[]);
    }

    #[test]
    fn a_browser_receives_from_another_host_across_a_deploy() {
        run_with(&["web/browsers.js"], &[]);
    }

    #[test]
    fn a_websocket_stays_on_one_revision_and_its_rejection_is_visible() {
        run_with(&["web/push.js", "openings"], &[]);
    }

    #[test]
    fn an_event_source_connects_again_after_an_outage_of_nats() {
        run_with(&["web/outage.js"], &[]);
    }

    #[test]
    fn some_pairs_of_options_work_in_a_browser() {
        run_with(&["web/pairs.js", "short"], &[]);
    }

    #[test]
    fn tokens_are_verified_with_keys_that_rotate() {
        run_with(&["web/tokens.js"], &[]);
    }
}
