//! The changes that are refused, and the changes that only get a warning.

use super::*;
use crate::support::weft;

async fn one_host(keys: &str) -> Weft {
    let host = Weft::start(&[], &[]);
    deploy(&host, &pay(BASE, keys)).await;
    deploy(&host, &book("1.0.0", BASE)).await;
    host
}

#[tokio::test]
async fn protected_app_refuses_each_breaking_change_and_nothing_changes() {
    let host = one_host(PROTECTED).await;
    let before = host.api("/v1/revisions");
    for (app, difference) in [
        (
            pay(&with(NEW_CASE), ""),
            "only the callee has the case `result.ok[].state.refunded`",
        ),
        (
            pay(&with(WIDER_ID), ""),
            "in `charge` of acme:pay/charges@1.0.0, `orders[].id` is a u32",
        ),
        (
            pay(&with(["id:", "number:"]), ""),
            "the field `id` only in the caller",
        ),
        (pay(&with(["transfer:", "send:"]), ""), "the function `transfer`"),
        (
            pay_versions(&[("2.0.0", BASE)], ""),
            "exports acme:pay/charges@2.0.0",
        ),
        (AppFile::new("apiVersion: weft/v1\nname: pay"), "does not exist"),
    ] {
        for command in ["plan", "deploy"] {
            let said = host.cli_fails(3, &[command, &app.arg()]).await;
            ["default/book/far", difference, "--break-callers"]
                .iter()
                .for_each(|part| assert_has(&said, part));
        }
    }
    assert_has(
        &host.cli_fails(3, &["delete", "app", "pay"]).await,
        "default/book/near",
    );
    assert_eq!(host.api("/v1/revisions"), before);

    let more = format!("{BASE} ping: func(text: string);");
    assert_has(
        &host.cli_fails(3, &["deploy", &book("1.0.0", &more).arg()]).await,
        "`ping`",
    );
    deploy(&host, &pay(&more, PROTECTED)).await;
    deploy(&host, &book("1.0.0", &more)).await;
    assert_has(&host.cli_fails(3, &["rollback", "pay"]).await, "`ping`");
    assert_has(
        &warnings(&host, &["rollback", "pay", "--break-callers"]).await,
        "`ping`",
    );
    // What is broken already blocks no other change.
    deploy(
        &host,
        &pay(
            &with(["payee: string", "payee: string, memo: option<u8>"]),
            PROTECTED,
        ),
    )
    .await;

    let data = host.stop();
    let delete = [
        "delete",
        "app",
        "pay",
        "--data",
        data.path().to_str().unwrap(),
        "--break-callers",
    ];
    assert_has(
        &String::from_utf8_lossy(&weft(&delete[..5]).stderr),
        "protectCallers",
    );
    assert!(weft(&delete).status.success());
}

#[tokio::test]
async fn moved_parameters_are_refused_on_every_path() {
    let host = one_host("").await;
    let swapped = pay(&with(SWAPPED), "");
    let is_refused = async |app: &AppFile| {
        assert_has(
            &host
                .cli_fails(3, &["deploy", &app.arg(), "--break-callers"])
                .await,
            "`payer` is parameter",
        );
    };
    is_refused(&swapped).await;
    is_refused(&book("1.0.0", &with(SWAPPED))).await;
    deploy(&host, &book("1.0.0", &with([SWAPPED[0], "a: string, b: string"]))).await;
    is_refused(&swapped).await;
    host.cli(&["rollback", "book"]).await;
    assert_has(
        &warnings(&host, &["delete", "app", "pay"]).await,
        "protectCallers",
    );
    is_refused(&swapped).await;
    host.cli(&["deploy", &swapped.arg(), "--set", "actors.charges.allowFrom=null"])
        .await;
    is_refused(&swapped).await;
    host.cli(&["deploy", &swapped.arg(), "--set", "name=other"]).await;
    assert_has(
        &host
            .cli_fails(3, &["link", "put", "near", "acme:pay", "--to", "other/charges"])
            .await,
        "`payer`",
    );
}

#[tokio::test]
async fn revoking_access_only_warns_and_then_hides_each_side_from_the_other() {
    let host = one_host(PROTECTED).await;
    assert_has(
        &warnings(&host, &["link", "delete", "far", "acme:pay"]).await,
        "default/book/far cannot call",
    );
    let closed = async |command, body: &str| {
        warnings(
            &host,
            &[
                command,
                &pay(body, PROTECTED).arg(),
                "--set",
                "actors.charges.allowFrom=null",
            ],
        )
        .await
    };
    assert_has(
        &closed("deploy", BASE).await,
        "warning: after this change, default/book/near",
    );
    assert_eq!(closed("plan", &with(WIDER_ID)).await, "");
    let said = host
        .cli_fails(3, &["deploy", &book("1.0.0", &with(WIDER_ID)).arg()])
        .await;
    assert!(said.contains("allowFrom") && !said.contains("u32"), "{said}");
}

#[tokio::test]
async fn each_side_must_fit_both_revisions_of_the_others_rollout() {
    let host = one_host(PROTECTED).await;
    let more = format!("{BASE} ping: func(text: string);");
    deploy(&host, &pay(&more, PROTECTED)).await;
    let callee = pay(BASE, PROTECTED);
    let caller = book("1.0.0", &more);
    for (app, first, second) in [("pay", &callee, &caller), ("book", &caller, &callee)] {
        host.cli(&["deploy", &first.arg(), "--paused"]).await;
        assert_has(&host.cli_fails(3, &["deploy", &second.arg()]).await, "`ping`");
        host.cli(&["rollout", "abort", app]).await;
    }
    deploy(&host, &caller).await;
    host.cli(&["deploy", &callee.arg(), "--break-callers"]).await;
    host.cli(&["deploy", &pay(&more, PROTECTED).arg(), "--paused"])
        .await;
    assert_has(
        &warnings(&host, &["rollout", "abort", "pay"]).await,
        "warning: after this change, default/book/far",
    );
}

#[tokio::test]
async fn parameters_that_move_within_an_app_get_a_rollout_on_several_hosts() {
    let lattice = Lattice::of(2).await;
    let both = |body: &str| {
        let app = AppFile::new(
            "apiVersion: weft/v1\nname: both\nactors: { a: { component: a.wasm, links: { 'acme:pay': { actor: b } } }, b: { component: b.wasm } }",
        );
        app.beside("a.wasm", echoes::caller("1.0.0", body));
        app.beside("b.wasm", echoes::callee(&[("1.0.0", body)]));
        app
    };
    lattice.deploy(&both(BASE)).await;
    let host = &lattice.hosts[0];
    let swapped = both(&with(SWAPPED));
    assert_has(
        &host
            .cli_fails(3, &["deploy", &swapped.arg(), "--immediate"])
            .await,
        "do not switch at the same moment",
    );
    assert_has(
        &host.cli(&["deploy", &swapped.arg()]).await,
        "rollout of revision 2",
    );
}

#[tokio::test]
async fn caller_with_its_own_names_cannot_arrive_while_parameters_move() {
    let lattice = Lattice::of(1).await;
    let host = &lattice.hosts[0];
    let caller = book(
        "1.0.0",
        &BASE.replace("payer", "source").replace("payee", "target"),
    );
    let swapped = pay(&with(SWAPPED), "");
    deploy(host, &pay(BASE, "")).await;
    host.cli(&["deploy", &swapped.arg(), "--paused", "--detach"])
        .await;
    assert_has(
        &host.cli_fails(3, &["deploy", &caller.arg()]).await,
        "wrong parameters",
    );
    host.cli(&["rollout", "abort", "pay"]).await;
    deploy(host, &caller).await;
    host.cli(&["delete", "app", "pay"]).await;
    assert_has(
        &host.cli_fails(3, &["deploy", &swapped.arg()]).await,
        "took (payer, payee) until it was deleted",
    );
    host.cli(&["delete", "app", "book"]).await;
    deploy(host, &swapped).await;
}

#[tokio::test]
async fn link_that_a_rollout_breaks_is_shown_and_leaves_its_caller_deployable() {
    let lattice = Lattice::of(1).await;
    let host = &lattice.hosts[0];
    let caller = book("1.0.0", BASE);
    deploy(host, &pay(BASE, "")).await;
    deploy(host, &caller).await;
    host.cli(&["deploy", &pay(&with(WIDER_ID), "").arg(), "--paused", "--detach"])
        .await;
    for view in ["links", "conditions"] {
        host.cli_until(&["get", view], "in the revision that default/pay is rolling out")
            .await;
    }
    assert_has(
        &warnings(host, &["rollout", "promote", "pay"]).await,
        "default/book/near does not fit",
    );
    // The command reports the condition of the broken link, after it has made the change.
    host.try_cli(&["deploy", &caller.arg(), "--set", "version=next"])
        .await;
    assert_eq!(host.api("/v1/apps")["apps"][0]["version"], "next");
}

#[tokio::test]
async fn order_of_parameters_outlasts_deploys_without_their_actor() {
    let host = Weft::app(&pay(BASE, ""), &[]);
    deploy(&host, &book("1.0.0", &with([SWAPPED[0], "a: string, b: string"]))).await;
    let hello = crate::support::guest(crate::support::guests::HELLO)
        .display()
        .to_string();
    let without = AppFile::new(&format!(
        "apiVersion: weft/v1\nname: pay\nactors: {{ other: {{ component: {hello} }} }}"
    ));
    let file = without.arg();
    let delete = &["delete", "app", "pay"][..];
    let remove = &["deploy", &file, "--break-callers"][..];
    for commands in [&[remove][..], &[delete, remove], &[remove, delete]] {
        for command in commands {
            host.try_cli(command).await;
        }
        assert_has(
            &host
                .cli_fails(3, &["deploy", &pay(&with(SWAPPED), "").arg()])
                .await,
            "took (payer, payee) until it was deleted",
        );
        deploy(&host, &pay(BASE, "")).await;
    }
}

mod slow {
    use super::*;

    /// A schema migration runs between the review of a deploy and its commit, so a slow one lets the other app's deploy pass it.
    #[tokio::test]
    async fn only_one_of_two_conflicting_deploys_succeeds() {
        const SLOW: &str = "CREATE TABLE t AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000000) SELECT max(i) FROM n";
        for slow in 0..2 {
            let host = Weft::start(&[], &[]);
            deploy(&host, &pay(BASE, PROTECTED)).await;
            let apps = [pay(&with(WIDER_ID), PROTECTED), book("1.0.0", BASE)];
            for app in &apps {
                host.cli(&["plan", &app.arg()]).await;
            }
            apps[slow].beside("1.sql", SLOW);
            let overlay = apps[slow].beside(
                "db.yaml",
                "providers: { db: { capability: sql, backend: sqlite, migrations: . } }",
            );
            let outputs = tokio::join!(
                async {
                    host.try_cli(&[
                        "deploy",
                        &apps[slow].arg(),
                        "--overlay",
                        overlay.to_str().unwrap(),
                    ])
                    .await
                },
                async {
                    weft_servers::eventually("the migration runs", async || {
                        host.data.path().join("providers").exists()
                    })
                    .await;
                    host.try_cli(&["deploy", &apps[1 - slow].arg()]).await
                }
            );
            assert_ne!(
                outputs.0.status.success(),
                outputs.1.status.success(),
                "{outputs:?}"
            );
            assert_has(
                &String::from_utf8_lossy(&[outputs.0.stderr, outputs.1.stderr].concat()),
                "`orders[].id`",
            );
        }
    }

    #[tokio::test]
    async fn order_of_parameters_outlasts_a_deletion_that_could_not_look_it_up() {
        // So many functions do not fit into the record of a deleted app.
        let many = String::from_iter(
            (0..300).map(|n| format!("a-function-with-a-long-name{n}: func(one: string, two: string);")),
        );
        for (is_stopped, more) in [(true, ""), (false, &*many)] {
            let callee = |body: &str| pay(&format!("{body} {more}"), "");
            let mut host = Weft::app(&callee(BASE), &[]);
            let own_names = with([SWAPPED[0], "a: string, b: string"]) + &more.replace("one:", "uno:");
            deploy(&host, &book("1.0.0", &own_names)).await;
            if is_stopped {
                let data = host.stop();
                assert!(
                    weft(&["delete", "app", "pay", "--data", data.path().to_str().unwrap()])
                        .status
                        .success()
                );
                host = Weft::up(&[], &[], &[], data);
            } else {
                host.cli(&["delete", "app", "pay"]).await;
            }
            let refusal = host
                .cli_fails(3, &["deploy", &callee(&with(SWAPPED)).arg(), "--break-callers"])
                .await;
            assert_has(
                &refusal,
                "another app calls `transfer` of default/pay/charges, which took (payer, payee)",
            );
            host.cli(&["deploy", &callee(&with(NEW_FIELD)).arg(), "--break-callers"])
                .await;
        }
    }
}
