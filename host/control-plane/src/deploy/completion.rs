//! Completes a manifest before it is checked, so that its records have no password in clear, and name their time zones.

use std::sync::Arc;

use futures::future::join_all;
use jiff::Timestamp;
use weft_api::{Secrets, ops};
use weft_checks::password::{PASSWORD, Password};
use weft_compose::capability::{TIME_ZONE, ZONE_OF_DATABASE};

use weft_compose::deploy::{Change, put_secret};
use weft_compose::encoding::VERSION;

use weft_compose::{AppName, HostName, Manifest, SecretName, SecretRecord};
use weft_secrets::{Recipient, Secret};

use super::places::Settings;
use super::{Context, DeployError, Deployer};
use crate::config::Purpose;
use crate::desired::Desired;

/// A manifest as it is stored.
pub struct Completed {
    /// The manifest, which refers to secrets instead of its passwords.
    pub manifest: Manifest,
    /// Those of these secrets that are not stored yet.
    pub(super) secrets: Vec<SecretRecord>,
}

impl Completed {
    /// Adds the secrets of the manifest to `desired`.
    #[must_use]
    pub fn beside(&self, desired: Arc<Desired>) -> Arc<Desired> {
        with_secrets(desired, &self.secrets)
    }
}

impl Deployer {
    /// Completes `manifest`. Nothing is written.
    ///
    /// # Errors
    /// The manifest has a password, and not all hosts could open it.
    pub async fn complete(
        &self,
        manifest: &Manifest,
        is_rollback: bool,
        by: &str,
    ) -> Result<Completed, DeployError> {
        let desired = self.desired().await?;
        let mut completed = Completed {
            manifest: manifest.clone(),
            secrets: Vec::new(),
        };
        choose_time_zones(&self.context, &mut completed.manifest, &desired, is_rollback).await;

        // The records of `weft dev` and `weft test` are never exported.
        if self.context.purpose == Purpose::Service {
            let sealed = seal_passwords(&self.context, &mut completed, &desired, by).await;
            // A rollback must work without a root key. Its retained manifest has the password in clear anyway.
            if !is_rollback {
                sealed?;
            }
        }
        Ok(completed)
    }

    /// Stores the new secrets of a manifest before its deploy, because a move needs them.
    ///
    /// # Errors
    /// The control store has not accepted them.
    pub async fn store_secrets(&self, completed: &Completed, by: &str) -> Result<(), DeployError> {
        let mut change = Change::default();
        add_secrets(&mut change, &completed.secrets)?;
        if !change.is_empty() {
            self.commit(&change, Some(&completed.manifest.app.value), by)
                .await?;
        }
        Ok(())
    }
}

/// The records of `desired`, with new values of `secrets`.
pub(super) fn with_secrets(mut desired: Arc<Desired>, secrets: &[SecretRecord]) -> Arc<Desired> {
    for secret in secrets {
        Arc::make_mut(&mut desired)
            .secrets
            .insert(secret.name.clone(), secret.clone().into());
    }
    desired
}

/// Lets `change` create `secrets`.
pub(super) fn add_secrets(change: &mut Change, secrets: &[SecretRecord]) -> Result<(), DeployError> {
    for secret in secrets {
        let put = put_secret(None, secret)?;
        change.puts.extend(put.puts);
        change.expects.extend(put.expects);
        change.summary.0.extend(put.summary.0);
    }
    Ok(())
}

/// Gives a new provider on Postgres the zone of its database. A deployed provider keeps its zone, so that its rows never mix zones.
async fn choose_time_zones(context: &Context, manifest: &mut Manifest, desired: &Desired, is_rollback: bool) {
    let app = manifest.app.value.clone();
    let is_removed = |name: &weft_compose::ProviderName| {
        name.app_name() == app && !manifest.providers.contains_key(name.name())
    };
    let renamed = desired
        .providers
        .values()
        .find(|record| record.backend == "postgres" && is_removed(&record.name));

    for provider in manifest.providers.values_mut() {
        if provider.backend.value != "postgres" || provider.config.contains_key(TIME_ZONE) {
            continue;
        }

        let zone = match desired.providers.get(&provider.name.value).or(renamed) {
            Some(deployed) => deployed.config.get(TIME_ZONE).cloned(),
            None if is_rollback || may_have_rows_in_utc(context, &provider.record(), desired).await => None,
            None => Some(ZONE_OF_DATABASE.to_owned()),
        };
        provider
            .config
            .extend(zone.map(|zone| (TIME_ZONE.to_owned(), zone)));
    }
}

/// Whether a database in another zone has been migrated by Weft, as that of a deleted app has. Its manifest must then choose.
async fn may_have_rows_in_utc(
    context: &Context,
    record: &weft_compose::ProviderRecord,
    secrets: &Desired,
) -> bool {
    let settings = Settings { record, secrets };
    let Some(expanded) = settings.expanded(context).await else {
        return false;
    };
    let found = weft_providers::other_time_zone(expanded.record()).await;
    found.is_some_and(|zone| zone.has_history)
}

async fn seal_passwords(
    context: &Context,
    completed: &mut Completed,
    desired: &Desired,
    by: &str,
) -> Result<(), DeployError> {
    let Completed { manifest, secrets } = completed;
    let app = &manifest.app.value;

    let mut found = Vec::new();
    for provider in manifest.providers.values_mut() {
        let owner = provider.name.value.as_str();
        let options = provider.config.iter_mut();
        found.extend(options.filter_map(|(key, text)| Some((owner, key, Password::find(key, text)?, text))));

        let variables = provider.command.iter_mut().flat_map(|command| &mut command.env);
        found.extend(
            variables.filter_map(|(key, text)| Some((owner, key, Password::of_variable(key, text)?, text))),
        );
    }
    for actor in manifest.actors.values_mut() {
        let owner = actor.name.value.as_str();
        let variables = actor.env.iter_mut();
        found.extend(
            variables.filter_map(|(key, text)| Some((owner, key, Password::of_variable(key, text)?, text))),
        );
    }

    for (owner, key, password, text) in found {
        let refused =
            |why: &str| DeployError::refused(format!("`{key}` of {owner} contains a password, {why}"));
        let Password { before, value, after } = password.map_err(refused)?;

        let name = if let Some(name) = stored_name(context, app, &value, desired, secrets) {
            name
        } else {
            let recipient = recipient_of_all_hosts(context)
                .await
                .map_err(|why| refused(&why))?;
            let secret = new_secret(app, &value, &recipient, desired, secrets, by)?;
            secrets.push_mut(secret).name.clone()
        };
        *text = format!("{before}${{secret:{}}}{after}", name.name());
    }
    Ok(())
}

/// The secret in which an earlier deploy, or an earlier option, has stored `value`.
fn stored_name(
    context: &Context,
    app: &AppName,
    value: &str,
    desired: &Desired,
    new: &[SecretRecord],
) -> Option<SecretName> {
    let stored = desired.secrets.values().map(|record| &**record);
    let mut own = stored
        .chain(new)
        .filter(|record| record.name.name().starts_with(PASSWORD) && record.name.app_name() == *app);

    let has_value = |record: &&SecretRecord| {
        let opened = context.clients.vault.open_record(&record.name, record);
        opened.is_ok_and(|secret| secret.reveal() == value.as_bytes())
    };
    own.find(has_value).map(|record| record.name.clone())
}

fn new_secret(
    app: &AppName,
    value: &str,
    recipient: &Recipient,
    desired: &Desired,
    new: &[SecretRecord],
    by: &str,
) -> Result<SecretRecord, DeployError> {
    let mut number = 1;
    let name = loop {
        let name = SecretName::new(app.namespace(), app.app(), &format!("{PASSWORD}{number}"))
            .map_err(DeployError::refused)?;
        if !desired.secrets.contains_key(&name) && new.iter().all(|secret| secret.name != name) {
            break name;
        }
        number += 1;
    };

    let context = weft_secrets::Context {
        name: name.as_str(),
        version: 1,
    };
    let sealed = recipient.seal(
        &context,
        &Secret::new(value.into()).map_err(DeployError::refused)?,
    )?;
    Ok(SecretRecord {
        v: VERSION,
        name,
        version: 1,
        key: sealed.key,
        sealed: sealed.text,
        by: by.to_owned(),
        at: Timestamp::now().to_string(),
    })
}

/// This host's newest root key, unless a running host is known to lack it.
async fn recipient_of_all_hosts(context: &Context) -> Result<Recipient, String> {
    let lacking = |host: &str| {
        format!(
            "which a deploy seals, but {host} lacks the lattice's root key: create the key with `weft secret key new` if there is \
             none, and start all hosts with the same --root-key FILE"
        )
    };
    let recipient = context
        .clients
        .vault
        .recipient()
        .ok_or_else(|| lacking("the leader"))?;
    let Some(mesh) = context.mesh() else {
        return Ok(recipient);
    };

    let members = mesh.members();
    let names = members
        .iter()
        .filter_map(|member| member.host.name.parse::<HostName>().ok());
    let answers = names.filter(|name| name != mesh.name()).map(async |name| {
        let Secrets { key, .. } = mesh.ask(&name, &ops::LIST_SECRETS.request()).await?;
        key.is_none_or(|key| key.id != recipient.id()).then_some(name)
    });
    match join_all(answers).await.into_iter().flatten().next() {
        Some(host) => Err(lacking(host.as_str())),
        None => Ok(recipient),
    }
}
