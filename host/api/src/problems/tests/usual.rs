//! The rules that compare the present with what was usual.

use weft_capabilities::SqlError;

use super::*;

const APP: &str = "default/shop";
const SERVER: &str = "example.com:443";

/// A lattice whose actor had 100 calls in each sample of the last ten minutes, with `errors_at` its age in seconds.
fn with_errors(deploy_age_s: u64, errors_at: impl Fn(u64) -> u64) -> Evidence {
    let sample = |age_s| StatsSample {
        end: NOW - age_s,
        calls: 100,
        errors: errors_at(age_s),
        ..StatsSample::default()
    };
    let mut evidence = shop(deploy_age_s);
    evidence.windows[0].actors = vec![row(API, (0..6).map(|step| errors_at(10 * step)).sum())];
    evidence.histories.entry(API.to_owned()).or_default().samples =
        (0..60).rev().map(|step| sample(10 * step)).collect();
    evidence
}

fn only_problem(evidence: &Evidence) -> LatticeProblem {
    let mut all = problems(evidence);
    assert_eq!(all.len(), 1, "{all:#?}");
    all.remove(0)
}

fn rejecting(target: &str, good: u64, rejected: u64) -> StatsRow {
    StatsRow {
        calls: good + rejected,
        rate: (good + rejected) as f64 / 60.0,
        rejected: Some(rejected),
        ..call(API, target, 0)
    }
}

fn taking(row: StatsRow, ms: f64) -> StatsRow {
    StatsRow {
        p50_ms: Some(ms),
        p95_ms: Some(ms),
        total_ms: ms * row.calls as f64,
        ..row
    }
}

#[test]
fn a_release_is_blamed_only_if_it_fails_more_than_the_revision_before_it() {
    use ProblemKind::{Ended, Failing, Release};
    for (before, after, expected) in [
        (0, 100, (Release, true)),
        (1, 100, (Release, true)),
        (20, 100, (Release, true)),
        (1, 8, (Release, true)),
        (20, 20, (Failing, true)),
        (20, 25, (Failing, true)),
        (3, 3, (Failing, false)),
        (100, 1, (Ended, false)),
    ] {
        let evidence = with_errors(30, |age_s| if age_s < 30 { after } else { before });
        let problem = only_problem(&evidence);
        assert_eq!(
            (problem.kind, problem.needs_person),
            expected,
            "{before}% and then {after}%"
        );
    }
}

#[test]
fn stray_errors_do_not_move_the_start_of_a_problem() {
    let evidence = with_errors(9_000, |age_s| {
        if age_s < 40 {
            60
        } else {
            u64::from(age_s % 30 == 0)
        }
    });
    assert_eq!(only_problem(&evidence).since, Some(NOW - 40));
}

#[test]
fn an_endpoint_is_named_although_its_actor_has_few_errors() {
    let mut evidence = shop(9_000);
    evidence.windows[0].actors = vec![StatsRow {
        calls: 60_000,
        ..row(API, 330)
    }];
    let endpoint = |name, calls, errors| StatsRow {
        calls,
        ..call(API, name, errors)
    };
    evidence.windows[0].endpoints = vec![endpoint("GET /", 59_966, 296), endpoint("GET /odd", 4, 4)];
    assert_eq!(found(&evidence), []);

    evidence.windows[0]
        .endpoints
        .push(endpoint("POST /checkout", 30, 30));
    assert_eq!(
        only_problem(&evidence).title,
        "shop/api fails 100.0% of its calls of POST /checkout"
    );
}

#[test]
fn a_host_is_named_only_if_the_others_have_shown_that_they_are_well() {
    for (calls_elsewhere, errors_elsewhere, hosts) in [(400, 2, &["h1"][..]), (400, 100, &[]), (5, 0, &[])] {
        let mut evidence = shop(9_000);
        evidence.windows[0].actors = vec![row(API, 200 + errors_elsewhere)];
        let on = |host, calls, errors| StatsRow {
            calls,
            ..row(host, errors)
        };
        let rows = vec![on("h1", 200, 200), on("h2", calls_elsewhere, errors_elsewhere)];
        evidence.by_host.insert(API.to_owned(), rows);
        assert_eq!(only_problem(&evidence).hosts, hosts);
    }
}

#[test]
fn rejections_after_a_deploy_are_a_problem_only_if_they_replace_good_requests() {
    for (before, after, is_blamed) in [
        ((600, 0), (0, 600), true),
        ((600, 10), (200, 400), true),
        ((600, 0), (310, 290), true),
        ((600, 0), (420, 180), false),
        ((600, 0), (600, 6_000), false),
        ((600, 0), (10, 0), false),
        ((300, 120), (90, 120), false),
        ((100, 600), (0, 600), false),
        ((5, 0), (0, 600), false),
    ] {
        for is_endpoint in [false, true] {
            let mut around = Deployment::default();
            for (stats, (good, rejected)) in [(&mut around.before, before), (&mut around.after, after)] {
                let list = if is_endpoint {
                    &mut stats.endpoints
                } else {
                    &mut stats.routes
                };
                list.push(rejecting("/", good, rejected));
            }

            let mut evidence = shop(100);
            evidence.deployments.insert(APP.to_owned(), around);
            let expected = Vec::from_iter(is_blamed.then_some(ProblemKind::Release));
            assert_eq!(kinds_of(&evidence), expected, "{before:?} and then {after:?}");
        }
    }
}

#[test]
fn rejections_without_a_deploy_are_a_problem_if_the_good_requests_have_stopped() {
    for (good, status, is_problem) in [(0, "401", true), (600, "401", false), (0, "404", false)] {
        let mut evidence = shop(9_000);
        evidence.usual.routes = vec![rejecting("/", 600, 6)];
        evidence.windows[0].routes = vec![rejecting("/", good, 900)];
        evidence.windows[0].statuses = vec![call(API, status, 0)];

        assert!(Inquiry::of(&evidence).needs_usual);
        assert_eq!(
            kinds_of(&evidence),
            Vec::from_iter(is_problem.then_some(ProblemKind::Rejected))
        );
    }
}

#[test]
fn a_release_is_slow_if_it_does_more_but_not_if_its_server_has_slowed_down() {
    let endpoint = |requests: u64, each_ms: f64| StatsRow {
        parts: vec![crate::TimePart {
            kind: "server".to_owned(),
            calls: 600 * requests,
            total_ms: 600.0 * requests as f64 * each_ms,
            ..Default::default()
        }],
        ..taking(call(API, "GET /", 0), requests as f64 * each_ms)
    };

    for (requests, each_ms, is_blamed) in [(20, 30.0, true), (1, 600.0, false), (4, 30.0, false)] {
        let mut evidence = shop(100);
        let around = evidence.deployments.entry(APP.to_owned()).or_default();
        around.before.endpoints = vec![endpoint(1, 30.0)];
        around.after.endpoints = vec![endpoint(requests, each_ms)];
        assert_eq!(
            kinds_of(&evidence),
            Vec::from_iter(is_blamed.then_some(ProblemKind::Release))
        );
    }
}

#[test]
fn a_server_is_slow_only_if_it_is_usually_faster() {
    for (usual_ms, calls, is_slow) in [(30.0, 600, true), (2_000.0, 600, false), (30.0, 5, false)] {
        let mut evidence = shop(9_000);
        evidence.usual.servers = vec![taking(call(API, SERVER, 0), usual_ms)];
        evidence.windows[0].servers = vec![taking(
            StatsRow {
                calls,
                ..call(API, SERVER, 0)
            },
            3_000.0,
        )];
        assert_eq!(
            kinds_of(&evidence),
            Vec::from_iter(is_slow.then_some(ProblemKind::SlowServer))
        );
    }
}

#[test]
fn a_host_is_slow_only_if_it_is_slower_than_usual_and_than_the_others() {
    for (usual_ms, elsewhere_ms, is_slow) in [(10.0, 10.0, true), (200.0, 10.0, false), (10.0, 190.0, false)]
    {
        let mut evidence = shop(9_000);
        evidence.usual_on_slowest_host.actors = vec![taking(row(API, 0), usual_ms)];
        evidence.windows[0].hosts = vec![taking(row("h1", 0), 200.0), taking(row("h2", 0), elsewhere_ms)];
        // Most calls of the host are too short to be delayed.
        evidence.windows[0].hosts[0].p50_ms = Some(1.0);
        let everywhere = StatsRow {
            calls: 1_200,
            ..row(API, 0)
        };
        evidence.windows[0].actors = vec![taking(everywhere, f64::midpoint(200.0, elsewhere_ms))];
        evidence.slowest_host.actors = vec![taking(row(API, 0), 200.0)];

        assert_eq!(Inquiry::of(&evidence).slowest_host.as_deref(), Some("h1"));
        assert_eq!(
            kinds_of(&evidence),
            Vec::from_iter(is_slow.then_some(ProblemKind::SlowHost))
        );
    }
}

/// A lattice whose database takes `mean_ms`, and at least a second for one in twenty operations.
fn with_slow_database(mean_ms: f64) -> Evidence {
    let database = json!({
        "name": STORE, "revision": 1, "capability": "sql", "backend": "postgres", "config": {}, "linked_by": [API],
        "allow_from": [], "open": true,
    });
    let mut evidence = shop(9_000);
    evidence.providers = vec![serde_json::from_value(database).unwrap()];
    evidence.windows[0].providers = vec![StatsRow {
        calls: 1_200,
        p95_ms: Some(1_000.0),
        total_ms: 1_200.0 * mean_ms,
        ..row(STORE, 0)
    }];
    evidence
}

#[test]
fn a_provider_that_is_slow_on_one_host_names_it_and_follows_its_problem() {
    use ProblemKind::{Slow, SlowHost};
    for (host_ms, elsewhere_ms, kinds, hosts) in [
        (20.0, 1.0, vec![Slow], vec!["h1"]),
        (200.0, 1.0, vec![SlowHost, Slow], vec!["h1"]),
        (20.0, 100.0, vec![Slow], vec![]),
    ] {
        let mut evidence = with_slow_database(f64::midpoint(200.0, elsewhere_ms));
        evidence.usual_on_slowest_host.actors = vec![taking(row(API, 0), 10.0)];
        evidence.windows[0].hosts = vec![taking(row("h1", 0), host_ms), taking(row("h2", 0), 10.0)];
        let everywhere = StatsRow {
            calls: 1_200,
            ..row(API, 0)
        };
        evidence.windows[0].actors = vec![taking(everywhere, f64::midpoint(host_ms, 10.0))];
        evidence.slowest_host.actors = vec![taking(row(API, 0), host_ms)];
        evidence.slowest_host.providers = vec![taking(row(STORE, 0), 200.0)];

        assert_eq!(Inquiry::of(&evidence).slowest_host.as_deref(), Some("h1"));
        assert_eq!(kinds_of(&evidence), kinds);
        assert_eq!(problems(&evidence).pop().unwrap().hosts, hosts);
    }
}

#[test]
fn a_slow_database_names_a_statement_only_if_it_is_slower_than_the_others() {
    for (actor, statement_ms, is_named) in [
        (API, 20_000.0, true),
        (API, 600.0, false),
        (PAGE, 20_000.0, false),
    ] {
        let mut evidence = with_slow_database(500.0);
        evidence.windows[0].statements = vec![
            taking(call(API, "select ?", 0), 400.0),
            taking(call(actor, "select * from export", 0), statement_ms),
        ];

        let problem = only_problem(&evidence);
        assert_eq!(
            problem.reason.contains("`select * from export` of shop/api"),
            is_named,
            "{problem:?}"
        );
        assert_eq!(problem.remedy.unwrap().contains("`connections`"), is_named);
    }
}

#[test]
fn the_error_of_a_database_decides_the_remedies_of_its_actor_and_of_its_slow_provider() {
    let invalid = |message: &str| SqlError::Syntax {
        message: message.to_owned(),
    };
    for (error, advice) in [
        (SqlError::Busy, ["open transaction", "conflicting transactions"]),
        (
            invalid("no such column"),
            ["load and locks", "change of the schema"],
        ),
        (invalid("division by zero"), ["load and locks", "weft get traces"]),
    ] {
        let mut evidence = with_slow_database(500.0);
        evidence.windows[0].actors = vec![row(API, 300)];
        evidence.histories.entry(API.to_owned()).or_default().failures = vec![Span {
            cause: Some(format!("provider shop/goods (Postgres at db:5432): {error}")),
            ..Span::default()
        }];

        let all = problems(&evidence);
        assert_eq!(all.len(), 2, "{all:#?}");
        for (problem, advice) in all.into_iter().zip(advice) {
            assert!(problem.remedy.unwrap().contains(advice), "{error}: {advice}");
        }
    }
}

#[test]
fn a_server_s_problem_quotes_the_typical_error_with_its_remedy() {
    let request = |class: &str| Span {
        actor: API.to_owned(),
        cause: Some(format!("the {class}")),
        attributes: [
            ("server.address", "example.com"),
            ("server.port", "443"),
            ("error.type", class),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into(),
        ..Span::default()
    };

    for (class, advice) in [
        ("tls-certificate-error", "renewed"),
        ("dns-error", "DNS"),
        ("unheard-of", "network"),
    ] {
        let mut evidence = shop(9_000);
        evidence.windows[0].servers = vec![call(API, SERVER, 300)];
        evidence.outgoing_requests = ["503", class, class].map(request).into();

        let problem = only_problem(&evidence);
        assert!(
            problem.reason.ends_with(&format!("Latest error: the {class}")),
            "{problem:?}"
        );
        assert!(problem.remedy.unwrap().contains(advice), "{class}");
    }
}

#[test]
fn a_healthy_lattice_needs_no_further_evidence() {
    let mut evidence = shop(10);
    evidence.windows[0].actors = vec![taking(row(API, 3), 5.0)];
    evidence.windows[0].servers = vec![taking(call(API, SERVER, 3), 30.0)];
    assert_eq!(
        format!("{:?}", Inquiry::of(&evidence)),
        format!("{:?}", Inquiry::default())
    );
}

#[test]
fn a_release_that_removes_an_endpoint_is_blamed_if_its_requests_keep_coming() {
    for (not_found, is_blamed) in [(45, true), (3, false)] {
        let mut evidence = shop(100);
        let around = evidence.deployments.entry(APP.to_owned()).or_default();
        around.before.endpoints = vec![rejecting("POST /checkout", 45, 0)];
        around.after.statuses = vec![rejecting("404", not_found, 0)];
        assert_eq!(
            kinds_of(&evidence),
            Vec::from_iter(is_blamed.then_some(ProblemKind::Release))
        );
    }
}

#[test]
fn a_release_that_repairs_fast_failures_is_not_slow_and_no_rollback_is_rolled_back() {
    let mut evidence = shop(100);
    let around = evidence.deployments.entry(APP.to_owned()).or_default();
    around.before.endpoints = vec![taking(call(API, "GET /", 600), 8.0)];
    around.after.endpoints = vec![taking(call(API, "GET /", 0), 400.0)];
    assert_eq!(found(&evidence), []);

    let mut evidence = with_errors(30, |age_s| if age_s < 30 { 100 } else { 0 });
    evidence.apps[0].by += ", rollback to revision 1";
    assert!(!only_problem(&evidence).remedy.unwrap().contains("weft rollback"));
}

#[test]
fn a_failing_server_does_not_explain_an_endpoint_that_does_not_use_it() {
    let mut evidence = shop(9_000);
    evidence.windows[0].actors = vec![row(API, 300)];
    evidence.windows[0].servers = vec![call(API, SERVER, 200)];
    let server = crate::TimePart {
        kind: "server".to_owned(),
        ..Default::default()
    };
    evidence.windows[0].endpoints = vec![StatsRow {
        parts: vec![server],
        ..call(API, "GET /tips", 200)
    }];
    assert_eq!(kinds_of(&evidence), [ProblemKind::Server]);

    evidence.windows[0]
        .endpoints
        .push(call(API, "POST /checkout", 100));
    assert!(problems(&evidence)[1].reason.contains("POST /checkout"));
}

#[test]
fn a_rare_endpoint_is_judged_over_ten_minutes() {
    let checkout = |errors| StatsRow {
        calls: errors,
        ..call(API, "POST /checkout", errors)
    };
    let mut evidence = shop(9_000);
    evidence.windows[0].actors = vec![row(API, 3)];
    evidence.windows[0].endpoints = vec![checkout(3)];
    assert!(evidence.has_rare_endpoints() && problems(&evidence).is_empty());

    evidence.add_rare_endpoints(&Stats {
        endpoints: vec![checkout(23)],
        ..Stats::default()
    });
    assert!(only_problem(&evidence).title.contains("POST /checkout"));
}
