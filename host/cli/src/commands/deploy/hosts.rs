//! Checks that the hosts serve an app after they have applied a change of it.

use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use weft_api::{
    ApiRequest, Condition, ConditionKind, ConditionQuery, Conditions, Provider, ProviderQuery, Providers, ops,
};

use crate::client::admin::AdminClient;
use crate::client::applied::unconfirmed;
use crate::failure::{Exit, Failure};
use crate::output::print_stderr;

/// How long the process of a provider may take to become healthy.
const PROCESS_WAIT: Duration = Duration::from_secs(90);
/// How long a provider may have a condition. A process that has exited is started again within this time.
const CONDITION_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fails if a host does not run an actor of `app`, or if a process that a host starts for it does not become healthy. `app` may
/// lack its namespace. Hosts that do not answer are named.
pub(crate) fn check_app(client: &AdminClient, app: &str) -> Result<(), Failure> {
    let started = Instant::now();
    let mut has_condition_since = None;

    loop {
        let mut waiting = providers_with_commands(client, app)?;
        let request = ops::LIST_CONDITIONS.query(&ConditionQuery {
            hosts: true,
            ..Default::default()
        });
        let Conditions {
            mut conditions,
            unanswered,
            ..
        } = read(client, &request)?;

        waiting.retain(|provider| match &provider.starting_on {
            Some(hosts) => provider.served_on.is_empty() || !hosts.is_empty(),
            // No host has reported on the process yet, so only the conditions show a new process that fails.
            None => {
                started.elapsed() < CONDITION_WAIT
                    || conditions
                        .iter()
                        .any(|condition| is_provider_failure(condition, provider))
            }
        });
        conditions.retain(|condition| {
            is_actor_failure(condition, app)
                || waiting
                    .iter()
                    .any(|provider| is_provider_failure(condition, provider))
        });

        has_condition_since = has_condition_since
            .or(Some(Instant::now()))
            .filter(|_| !conditions.is_empty());
        let is_decided = waiting.is_empty()
            || conditions
                .iter()
                .any(|condition| is_actor_failure(condition, app))
            || has_condition_since.is_some_and(|since| since.elapsed() >= CONDITION_WAIT)
            || started.elapsed() >= PROCESS_WAIT;
        if is_decided {
            return report(app, &conditions, &waiting, &unanswered);
        }

        let pause = POLL_INTERVAL.max(started.elapsed() / 10);
        std::thread::sleep(pause.min(Duration::from_secs(1)));
    }
}

/// Returns whether `full` is the full name of `app`, which may lack its namespace.
fn is_name_of(full: &str, app: &str) -> bool {
    full == app || full.split_once('/').is_some_and(|(_, short)| short == app)
}

/// Lists the providers of `app` whose processes the hosts start.
fn providers_with_commands(client: &AdminClient, app: &str) -> Result<Vec<Provider>, Failure> {
    let request = ops::LIST_PROVIDERS.query(&ProviderQuery {
        hosts: true,
        ..Default::default()
    });
    let listed = read::<Providers>(client, &request)?;

    let is_wanted = |provider: &Provider| {
        let parts = provider.name.rsplit_once('/');
        provider.command.is_some() && parts.is_some_and(|(full, _)| is_name_of(full, app))
    };
    Ok(listed.providers.into_iter().filter(is_wanted).collect())
}

/// Returns whether `condition` says that a host cannot run an actor of the deployed revision of `app`.
fn is_actor_failure(condition: &Condition, app: &str) -> bool {
    let is_failure = matches!(
        condition.kind,
        ConditionKind::ActorNotLoaded | ConditionKind::ActorLacksSecret
    );
    let is_of_app = condition.app.as_deref().is_some_and(|full| is_name_of(full, app));
    is_failure && condition.revision.is_none() && is_of_app
}

/// Returns whether `condition` says that the process of `provider` has failed.
fn is_provider_failure(condition: &Condition, provider: &Provider) -> bool {
    // A provider is also down while its process starts. That is final only if a started program lacks functions.
    let is_incomplete = provider
        .process
        .as_ref()
        .is_some_and(|process| process.ready == Some(true) && process.missing_functions > 0);
    let is_failure = matches!(condition.kind, ConditionKind::Process | ConditionKind::Provider)
        || condition.kind == ConditionKind::ProviderDown && is_incomplete;
    is_failure && provider.name == condition.object
}

/// Warns of the hosts that did not answer, and fails if there are `conditions` or `waiting` providers.
fn report(
    app: &str,
    conditions: &[Condition],
    waiting: &[Provider],
    unanswered: &[String],
) -> Result<(), Failure> {
    if !unanswered.is_empty() {
        print_stderr(&format!(
            "weft: warning: these hosts do not answer, and may still serve the previous revision: {}",
            unanswered.join(", ")
        ));
    }

    let mut lines = Vec::from_iter(conditions.iter().map(describe));
    if lines.is_empty() {
        lines.extend(waiting.iter().map(|provider| {
            format!(
                "the process of {0} is not healthy: see `weft logs --provider {0}`",
                provider.name
            )
        }));
    }
    if lines.is_empty() {
        return Ok(());
    }

    let text = format!(
        "the change stays in effect, but not every host serves it. The hosts keep trying: remove the cause, or run `weft rollback {app}` if the app has an earlier revision\n- {}",
        lines.join("\n- ")
    );
    Err(Failure::text(Exit::Failed, text))
}

fn read<T: DeserializeOwned>(client: &AdminClient, request: &ApiRequest<T>) -> Result<T, Failure> {
    client
        .get_with_retries(request)
        .map_err(|failure| unconfirmed(&failure))
}

fn describe(
    Condition {
        subject,
        reason,
        hosts,
        ..
    }: &Condition,
) -> String {
    match &hosts[..] {
        [] => format!("{subject}: {reason}"),
        hosts => format!("on {}: {subject}: {reason}", hosts.join(", ")),
    }
}
