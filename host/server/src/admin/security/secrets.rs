//! Secrets: returns names and versions, takes sealed values, and never returns a value.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use jiff::Timestamp;
use tokio::time::{Instant, sleep};
use weft_api::{ByName, Changed, DeleteSecret, PutSecret, SealKey, Secret, Secrets, ops};
use weft_compose::encoding::VERSION;
use weft_compose::{SecretName, SecretRecord, SecretSource};
use weft_control_plane::desired::Desired;
use weft_control_plane::secret::opened::{sources_of, sources_of_actor, sources_of_command};

use super::access::Sender;
use super::scope::Scope;
use crate::admin::Admin;
use crate::admin::apps::changes::finish;
use crate::admin::transport::other_hosts::{self, FROM_MEMORY};
use crate::admin::transport::problem::{Checked, JsonBody, Problem};

/// How long a reseal waits for the other hosts to read a key file that has just been copied.
const KEY_WAIT: Duration = Duration::from_secs(8);

type Answer = Result<Json<Changed>, Problem>;

/// Lists all secrets, and the key that new ones must be sealed to.
pub(crate) async fn list(
    State(admin): State<Admin>,
    scope: Scope,
    Checked(Query(filter)): Checked<Query<ByName>>,
) -> Result<Json<Secrets>, Problem> {
    let desired = admin.progress(&scope).desired;
    let name = filter.name.as_deref();
    let only = name
        .map(|name| scope.complete("secret", name, desired.secrets.keys()))
        .transpose()?;

    let used_by = users(&desired);
    let secrets = desired
        .secrets
        .iter()
        .filter(|(name, _)| only.as_ref().is_none_or(|only| only == *name));
    let secrets = secrets.map(|(name, record)| Secret {
        name: name.to_string(),
        version: record.version,
        key: record.key.clone(),
        used_by: used_by
            .get(name)
            .into_iter()
            .flatten()
            .map(|user| (*user).to_owned())
            .collect(),
        by: record.by.clone(),
        at: record.at.clone(),
    });

    let recipient = admin.services.vault.recipient();
    Ok(Json(Secrets {
        index: desired.index.of_store().0,
        key: recipient.map(|recipient| SealKey {
            id: recipient.id().to_string(),
            public: recipient.to_string(),
        }),
        secrets: secrets.collect(),
    }))
}

/// The users of each secret: full names of actors and providers.
fn users(desired: &Desired) -> BTreeMap<SecretName, Vec<&str>> {
    let mut users = BTreeMap::<SecretName, Vec<&str>>::new();
    let mut add = |namespace: &str, app: &str, source: &SecretSource, user| {
        if let SecretSource::Sealed(name) = source
            && let Ok(name) = SecretName::new(namespace, app, name)
        {
            users.entry(name).or_default().push(user);
        }
    };
    for (name, record) in &desired.providers {
        let of_process = record.command.iter().flat_map(sources_of_command);
        let sources = sources_of(record).chain(of_process);
        sources.for_each(|source| add(name.namespace(), name.app(), &source, name.as_str()));
    }
    for (name, record) in &desired.actors {
        sources_of_actor(record).for_each(|source| add(name.namespace(), name.app(), &source, name.as_str()));
    }
    users.values_mut().for_each(Vec::dedup);
    users
}

/// Stores the next version of a secret, if this host can open it.
pub(crate) async fn put(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<PutSecret>,
) -> Answer {
    let PutSecret {
        name,
        version,
        key,
        sealed,
        no_copy,
        by,
    } = request;
    let by = sender.with_note(by.as_deref());
    let record = SecretRecord {
        v: VERSION,
        name,
        version,
        key,
        sealed,
        by: by.clone(),
        at: Timestamp::now().to_string(),
    };

    let put = async {
        admin.refuse_when_draining()?;
        scope.allows_name(record.name.as_str())?;

        // Otherwise, a value that was sealed to another lattice's key would only be noticed when it is used.
        let vault = admin.services.vault.clone();
        let opening = record.clone();
        let opened =
            tokio::task::spawn_blocking(move || vault.open_record(&opening.name, &opening).map(drop));
        opened
            .await
            .map_err(failed)?
            .map_err(|error| Problem::from(&error))?;

        let _permit = admin.confine_secret(&scope, &record).await?;
        let put = admin.services.deployer.put_secret(&record, no_copy).await;
        put.map_err(|error| Problem::of_change(&error, ""))
    };

    finish(&scope, &by, "secret", put.await)
}

/// Deletes a secret.
pub(crate) async fn delete(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<DeleteSecret>,
) -> Answer {
    let by = sender.with_note(request.by.as_deref());
    let deleted = async {
        admin.refuse_when_draining()?;
        let deployer = &admin.services.deployer;
        let known = admin.progress(&scope).desired;
        let name = scope.complete("secret", &request.name, known.secrets.keys())?;
        let deleted = deployer.delete_secret(&name, &by).await;
        deleted.map_err(|error| Problem::of_change(&error, ""))
    };
    finish(&scope, &by, "deletion of a secret", deleted.await)
}

/// Seals all secrets to the newest root key, after reading the key file again.
pub(crate) async fn reseal(State(admin): State<Admin>, scope: Scope, sender: Sender) -> Answer {
    let by = sender.with_note(None);
    let resealed = async {
        admin.refuse_when_draining()?;
        let vault = admin.services.vault.clone();
        let reload = tokio::task::spawn_blocking(move || vault.reload());
        reload.await.map_err(failed)?;
        check_keys_of_hosts(&admin, &scope, &sender, "resealed").await?;
        let private_keys = admin
            .services
            .https
            .reseal(&by)
            .await
            .map_err(super::https::problem)?;
        let resealed = admin
            .services
            .deployer
            .reseal_secrets(&admin.services.vault, &by)
            .await;

        let mut resealed = resealed.map_err(|error| Problem::of_change(&error, ""))?;
        if private_keys > 0 {
            resealed.changed = true;
            resealed.summary.push(format!(
                "~ private keys of automatic HTTPS: {private_keys} resealed"
            ));
        }
        Ok(resealed)
    };
    finish(&scope, &by, "resealing of secrets", resealed.await)
}

/// Checks that every other host with a root key has this host's newest one. A host without any key opens no secret anyway.
pub(super) async fn check_keys_of_hosts(
    admin: &Admin,
    scope: &Scope,
    sender: &Sender,
    action: &str,
) -> Result<(), Problem> {
    let (Some(mesh), Some(newest)) = (&admin.status.mesh, admin.services.vault.recipient()) else {
        return Ok(());
    };

    let newest = newest.id().to_string();
    let until = Instant::now() + KEY_WAIT;
    loop {
        let answers = other_hosts::ask(
            mesh,
            (scope, sender.as_str()),
            &ops::LIST_SECRETS.request(),
            FROM_MEMORY,
        )
        .await;

        let lacks_key = |answer: &Secrets| answer.key.as_ref().is_some_and(|key| key.id != newest);
        let behind = answers
            .into_iter()
            .filter(|(_, answer)| answer.as_ref().is_none_or(lacks_key));
        let mut hosts = Vec::from_iter(behind.map(|(host, _)| host));
        if hosts.is_empty() {
            return Ok(());
        }

        if Instant::now() >= until {
            hosts.sort();
            let detail = format!(
                "nothing was {action}, because these hosts have not confirmed that their newest root key is {newest}: {}; give all hosts \
                 the same key file, with the keys of all present files, and try again",
                hosts.join(", ")
            );
            return Err(Problem::new(StatusCode::CONFLICT, "seal", detail));
        }

        sleep(KEY_WAIT / 16).await;
    }
}

fn failed(error: tokio::task::JoinError) -> Problem {
    let detail = format!("failed to open the secret: {error}");
    Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "seal", detail)
}
