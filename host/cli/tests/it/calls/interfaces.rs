//! Two apps share an interface, and change it. The app `book` calls the app `pay` from the same host and from another host.

mod deploys;
mod example;
mod generated;
mod jobs;

use crate::support::lattice::Lattice;
use crate::support::{AppFile, Weft, assert_has, echoes};

const BASE: &str = "
    record order { id: u32, state: state, marks: marks }
    enum state { open, paid }
    flags marks { gift, late }
    charge: func(orders: list<order>) -> result<list<order>, string>;
    states: func(numbers: list<u8>) -> result<list<state>, string>;
    transfer: func(payer: string, payee: string) -> result<string, string>;";
const ORDER: &str = "[{id: 7, state: paid, marks: {late}}]";
/// Leaves `protectCallers` at its default.
const PROTECTED: &str = "protectCallers: true";

const NEW_FIELD: [&str; 2] = ["id: u32,", "note: option<string>, id: u32,"];
const NEW_CASE: [&str; 2] = ["open, paid", "open, paid, refunded"];
const WIDER_ID: [&str; 2] = ["u32", "u64"];
const SWAPPED: [&str; 2] = ["payer: string, payee: string", "payee: string, payer: string"];

fn with([old, new]: [&str; 2]) -> String {
    assert!(BASE.contains(old));
    BASE.replace(old, new)
}

/// The callee's app, with further keys of the manifest.
fn pay(body: &str, keys: &str) -> AppFile {
    pay_versions(&[("1.0.0", body)], keys)
}

fn pay_versions(versions: &[(&str, &str)], keys: &str) -> AppFile {
    // Without protection, the tests reach the refusals that no setting turns off.
    let keys = if keys.contains(PROTECTED) {
        keys.replace(PROTECTED, "")
    } else {
        format!("protectCallers: false\n{keys}")
    };
    let app = AppFile::new(&format!(
        "apiVersion: weft/v1\nname: pay\nactors: {{ charges: {{ component: a.wasm, allowFrom: [book] }} }}\n{keys}"
    ));
    app.beside("a.wasm", echoes::callee(versions));
    app
}

/// The app of the callers `near` and `far`.
fn book(version: &str, body: &str) -> AppFile {
    let actor =
        "{ component: a.wasm, links: { 'acme:pay': { actor: pay/charges, onFailure: error, retries: 1 } } }";
    let app = AppFile::new(&format!(
        "apiVersion: weft/v1\nname: book\nactors: {{ near: {actor}, far: {actor} }}"
    ));
    app.beside("a.wasm", echoes::caller(version, body));
    app
}

/// Runs a command that must succeed, and returns its warnings.
async fn warnings(host: &Weft, args: &[&str]) -> String {
    let output = host.try_cli(args).await;
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{args:?}: {said}");

    // On a busy machine, the command also reports its progress.
    let lines = said.split_inclusive('\n');
    lines.filter(|line| !line.starts_with("weft: sending ")).collect()
}

async fn deploy(host: &Weft, app: &AppFile) -> String {
    warnings(host, &["deploy", &app.arg()]).await
}

/// Calls a function through both callers, and returns the result, which must not depend on the caller's host.
async fn call(host: &Weft, function: &str, args: &str) -> String {
    let function = format!("acme:desk/relay.{function}");
    let near = host.cli(&["call", "near", &function, args]).await;
    assert_eq!(near, host.cli(&["call", "far", &function, args]).await, "{args}");
    near.trim().to_owned()
}

/// Both apps on a lattice in which only `near` shares a host with the callee.
async fn two_hosts(keys: &str) -> Lattice {
    let lattice = Lattice::of(2).await;
    lattice.deploy(&pay(BASE, keys)).await;
    lattice.deploy(&book("1.0.0", BASE)).await;
    for (actor, host) in [("charges", "h1"), ("near", "h1"), ("far", "h2")] {
        lattice.place(actor, host).await;
    }
    lattice
}

#[tokio::test]
async fn compatible_changes_work_in_either_order_and_roll_back() {
    let lattice = two_hosts(PROTECTED).await;
    let host = &lattice.hosts[0];
    let check = async || {
        assert_eq!(call(host, "charge", ORDER).await, format!("ok({ORDER})"));
        assert_eq!(
            call(host, "transfer", r#""guest", "hotel""#).await,
            r#"ok("guest")"#
        );
    };
    let changed = with(NEW_FIELD)
        .replace("open, paid", "paid, open")
        .replace("gift, late", "late, gift")
        .replace("payee: string", "to: string, memo: option<u8>");
    let callee = pay_versions(&[("1.1.0", &changed)], PROTECTED);
    let caller = book("1.1.0", &changed);
    assert_has(
        &host.cli(&["plan", &callee.arg(), "--break-callers"]).await,
        "only the new version has the optional field `orders[].note`",
    );
    assert_has(
        &host.cli_fails(3, &["deploy", &callee.arg()]).await,
        "lacks its field `note`, so writing the record back erases",
    );
    host.cli(&["deploy", &callee.arg(), "--break-callers"]).await;
    check().await;
    deploy(host, &caller).await;
    let noted = ORDER.replace("id:", r#"note: some("hi"), id:"#);
    assert_eq!(call(host, "charge", &noted).await, format!("ok({noted})"));
    assert_eq!(
        host.cli(&["get", "links"])
            .await
            .matches("acme:pay/charges@1.1.0")
            .count(),
        2
    );

    host.cli(&["rollback", "pay"]).await;
    check().await;
    assert_eq!(call(host, "charge", &noted).await, format!("ok({ORDER})"));
    assert_eq!(
        host.metric(r#"weft_call_dropped_values_total{weft_actor="default/pay/charges"}"#)
            .await,
        Some(2.0)
    );
    assert_has(
        &host
            .cli_fails(3, &["call", "charges", "acme:pay/charges.charge", &noted])
            .await,
        "note",
    );
    host.cli(&["rollback", "book"]).await;
    check().await;

    // Both revisions get calls, and each call is converted for the revision that it reaches.
    let gradual = pay(&changed, "rollout: { steps: [50%], each: 1h }");
    host.cli(&["deploy", &gradual.arg(), "--detach", "--break-callers"])
        .await;
    lattice.hosts[1].cli_until(&["get", "rollouts"], "at 50%").await;
    for _ in 0..6 {
        check().await;
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn forced_change_fails_only_the_affected_calls_and_shows_on_every_host() {
        let lattice = two_hosts("").await;
        let host = &lattice.hosts[0];
        assert_has(
            &deploy(host, &pay(&with(NEW_CASE), "")).await,
            "protectCallers: true",
        );
        assert_eq!(call(host, "states", "[1, 0]").await, "ok([paid, open])");
        let failed = call(host, "states", "[2]").await;
        assert!(
            failed.contains("the callee ran") && failed.contains("`refunded`"),
            "{failed}"
        );

        deploy(host, &book("1.0.0", &with(NEW_CASE))).await;
        for (changed, args, cause) in [
            (BASE.to_owned(), ORDER.replace("paid", "refunded"), "`refunded`"),
            (
                with(WIDER_ID),
                ORDER.to_owned(),
                "a u32 in the caller, but a u64 in the callee",
            ),
            (
                with(["charge:", "bill:"]),
                ORDER.to_owned(),
                "does not export `charge`",
            ),
        ] {
            deploy(host, &pay(&changed, "")).await;
            // Such failures must not open the link's circuit.
            for _ in 0..4 {
                let failed = call(host, "charge", &args).await;
                assert!(
                    failed.contains("the callee did not run") && failed.contains(cause),
                    "{failed}"
                );
            }
            assert_eq!(call(host, "states", "[1]").await, "ok([paid])");
            assert_has(
                &host.cli(&["get", "conditions"]).await,
                "default/book/far does not fit default/pay/charges",
            );
            for asked in &lattice.hosts {
                for link in asked.api("/v1/links")["links"].as_array().unwrap() {
                    assert_has(link["condition"].as_str().unwrap(), "`charge`");
                }
            }
        }
    }

    #[tokio::test]
    async fn each_caller_gets_its_exact_version() {
        let lattice = two_hosts(PROTECTED).await;
        let host = &lattice.hosts[0];
        let minor = with(WIDER_ID);
        let major = with(SWAPPED);
        deploy(
            host,
            &pay_versions(
                &[("1.1.0", &minor), ("1.0.0", BASE), ("2.0.0", &major)],
                PROTECTED,
            ),
        )
        .await;
        for (version, body) in [("1.0.0", BASE), ("1.1.0", &minor), ("2.0.0", &major)] {
            deploy(host, &book(version, body)).await;
            assert_eq!(call(host, "charge", ORDER).await, format!("ok({ORDER})"));
        }
        assert_eq!(
            deploy(host, &pay_versions(&[("2.0.0", &major)], PROTECTED)).await,
            ""
        );
    }
}

#[tokio::test]
async fn deploy_warns_if_a_new_optional_parameter_takes_the_place_of_a_removed_one() {
    let ending_with = |name: &str| with(["payee: string", &format!("payee: string, {name}: option<u32>")]);
    let host = Weft::app(&pay(&ending_with("tip"), PROTECTED), &[]);
    deploy(&host, &book("1.0.0", &ending_with("tip"))).await;

    assert_eq!(deploy(&host, &pay(BASE, PROTECTED)).await, "");
    let said = deploy(&host, &pay(&ending_with("fee"), PROTECTED)).await;
    assert_has(
        &said,
        "in `transfer`, the optional parameter `tip` is called `fee` in the callee",
    );
}
