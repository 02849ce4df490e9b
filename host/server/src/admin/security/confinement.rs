//! Keeps the changes of a namespace's deployers within its policy, and away from the artifacts of other apps.
//!
//! Every route by which a deployer can make a host use something calls this module first: a deploy, a rollback, a data
//! migration, a link, and a secret, whose value may be the address of a provider.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use weft_api::Signature;
use weft_checks::signature;
use weft_compose::fault::Collector;
use weft_compose::manifest::ComponentRef;
use weft_compose::mount::key_of_files;
use weft_compose::policy::Kind;
use weft_compose::{ActorName, AppName, FaultKind, LinkTarget, Manifest, SecretName, SecretRecord};
use weft_control_plane::deploy::DeployError;
use weft_control_plane::desired::Desired;
use weft_control_plane::policy::{Check, totals};
use weft_control_plane::secret::opened::{name_of, sources_of};
use weft_engine::digest::Digest;
use weft_util::Locks;

use super::scope::{Scope, denied};
use crate::admin::Admin;
use crate::admin::transport::problem::Problem;

/// The number of uploads that are remembered. A deploy follows its uploads within minutes.
const UPLOADS_MAX: usize = 4_096;
/// How long a change waits for an earlier change in its namespace.
const TURN_WAIT_MAX: Duration = Duration::from_secs(120);

/// The state that the checks share.
#[derive(Clone, Default)]
pub(crate) struct Confinement {
    /// The artifacts that restricted clients have uploaded, oldest first.
    uploads: Arc<Mutex<VecDeque<(Scope, Digest)>>>,
    turns: Arc<Locks<String, tokio::sync::Mutex<()>>>,
}

/// The result of a check. Hold it until the change is committed, so that the next check in the namespace sees the change.
#[must_use]
pub(crate) struct Permit {
    /// The rules that an admin's change breaks.
    pub(crate) warnings: Vec<String>,
    _turn: Option<OwnedMutexGuard<()>>,
}

/// The artifacts that a manifest is deployed with.
pub(crate) struct Artifacts<'a> {
    /// The digests of the components and files that the manifest names by path.
    pub(crate) digests: &'a BTreeMap<String, Digest>,
    /// The signatures of the components. `None` if the change deploys no component.
    pub(crate) signatures: Option<&'a [Signature]>,
    /// Whether the manifest is an earlier revision of the app.
    pub(crate) is_rollback: bool,
}

/// The apps whose current, previous or upcoming revisions use the artifact.
fn users_of(desired: &Desired, digest: Digest) -> Vec<AppName> {
    let digest = digest.to_string();
    let current = desired
        .actors
        .values()
        .filter(|actor| actor.artifacts().any(|used| *used == digest));
    let others = desired.revisions.values().chain(desired.canary_parts.values());
    let others = others.filter(|revision| revision.components.contains(&digest));
    current
        .map(|actor| actor.name.app_name())
        .chain(others.map(|revision| revision.app.clone()))
        .chain(
            desired
                .static_files()
                .filter(|(_, used)| **used == digest)
                .map(|(app, _)| app.clone()),
        )
        .collect()
}

impl Confinement {
    /// Notes that a client has shown that it has the bytes of an artifact.
    pub(crate) fn note_upload(&self, scope: &Scope, digest: Digest) {
        if scope.namespace().is_some() {
            let mut uploads = self.uploads.lock();
            if uploads.len() == UPLOADS_MAX {
                uploads.pop_front();
            }
            uploads.push_back((scope.clone(), digest));
        }
    }

    /// Whether the artifact belongs only to other clients, or to apps that the client may not change. Knowing its digest is then not enough.
    pub(crate) fn is_foreign(&self, scope: &Scope, desired: &Desired, digest: Digest) -> bool {
        if scope.namespace().is_none() {
            return false;
        }
        let users = users_of(desired, digest);
        let uploads = self.uploads.lock();
        let mut uploaders = uploads
            .iter()
            .filter(|(_, uploaded)| *uploaded == digest)
            .peekable();
        (!users.is_empty() || uploaders.peek().is_some())
            && users.iter().all(|app| scope.allows_name(app.as_str()).is_err())
            && uploaders.all(|(by, _)| by != scope)
    }
}

impl Admin {
    /// Waits for the turn of a restricted client, and returns the newest records.
    async fn take_turn(&self, scope: &Scope) -> Result<(Permit, Arc<Desired>), Problem> {
        let turn = match scope.namespace() {
            Some(namespace) => {
                let turn = self.confinement.turns.get(&namespace.to_owned()).lock_owned();
                let detail = "another change in this namespace has not finished: try again";
                let turn = tokio::time::timeout(TURN_WAIT_MAX, turn).await;
                Some(turn.map_err(|_| Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail))?)
            }
            None => None,
        };
        let desired = self
            .services
            .deployer
            .desired()
            .await
            .map_err(DeployError::Read)?;
        Ok((
            Permit {
                warnings: Vec::new(),
                _turn: turn,
            },
            desired,
        ))
    }

    /// Checks a manifest against the policy of its namespace. `text` is the manifest's source, which errors quote.
    pub(crate) async fn confine_manifest(
        &self,
        scope: &Scope,
        (manifest, text): (&Manifest, &str),
        artifacts: Artifacts<'_>,
    ) -> Result<Permit, Problem> {
        scope.allows_app(manifest)?;

        let app = &manifest.app.value;
        let is_admin = scope.namespace().is_none();
        if is_admin
            && !self
                .services
                .deployer
                .progress()
                .desired
                .policies
                .contains_key(app.namespace())
        {
            return Ok(Permit {
                warnings: Vec::new(),
                _turn: None,
            });
        }

        let (mut permit, desired) = self.take_turn(scope).await?;
        let mut check = Check::new(&desired, app.namespace());
        let secrets = self.open_secrets(
            &desired,
            manifest.providers.values().map(|provider| provider.record()),
            None,
        )?;
        check.manifest(manifest, artifacts.is_rollback, &|name| {
            secrets.get(name).cloned()
        });
        totals::check(&mut check, manifest);
        self.check_artifacts(&mut check, (scope, &desired), manifest, &artifacts);

        if is_admin {
            let breaches = check.breaches.into_iter();
            permit.warnings.extend(
                breaches
                    .map(|(_, message)| format!("a deployer could not make this change, because {message}")),
            );
            return Ok(permit);
        }

        if !check.breaches.is_empty() {
            self.note_refusal(app.namespace());
        }

        let mut faults = Collector::new(manifest.file.clone());
        for (at, message) in check.breaches {
            faults.push(at, || FaultKind::Found(message));
        }
        faults
            .finish(Some(permit))
            .map_err(|faults| Problem::of_change(&DeployError::Faults(faults), text))
    }

    fn check_artifacts(
        &self,
        check: &mut Check<'_>,
        (scope, desired): (&Scope, &Desired),
        manifest: &Manifest,
        artifacts: &Artifacts<'_>,
    ) {
        let Some(signatures) = artifacts.signatures else {
            return;
        };

        for (files, span) in manifest.static_files() {
            let digest = files
                .source
                .parse()
                .ok()
                .or(artifacts.digests.get(&files.key()).copied());
            if let Some(digest) = digest.filter(|digest| self.confinement.is_foreign(scope, desired, *digest))
            {
                check.at = span;
                check.report(format!("a route serves {digest}, which belongs to another app: name the folder instead of the digest"));
            }
        }

        for (name, actor) in &manifest.actors {
            let named = |text: Option<&String>, key: &str| {
                text.and_then(|text| text.parse().ok())
                    .or(artifacts.digests.get(key).copied())
            };
            let component = match &actor.component.value {
                ComponentRef::Digest(text) => named(Some(text), name),
                ComponentRef::Path(_) | ComponentRef::Oci(_) => named(None, name),
            };

            check.at = actor.component.span;
            for digest in component
                .into_iter()
                .chain(named(actor.stored_files(), &key_of_files(name)))
            {
                if self.confinement.is_foreign(scope, desired, digest) {
                    check.report(format!(
                        "the actor {name} uses {digest}, which belongs to another app: name the file instead of the digest, \
                         or upload the file with `weft push` first"
                    ));
                }
            }

            // A component that the app already has can be deployed again, so that a rollback needs no registry.
            let is_new = |digest: &Digest| !users_of(desired, *digest).contains(&manifest.app.value);
            let needs_signature = component
                .filter(|digest| check.policy.rules(Kind::Signer).next().is_some() && is_new(digest));
            if needs_signature.is_some_and(|digest| !signature::is_signed(digest, signatures, &check.policy))
            {
                let namespace = &check.policy.namespace;
                check.report(format!(
                    "the component of {name} has no signature by a `signer` in the policy of the namespace {namespace}: push \
                     it to a registry, sign it with `cosign sign --key`, and name it as oci://REFERENCE; an admin can add a \
                     key with `weft policy allow {namespace} signer FILE`"
                ));
            }
        }
    }

    /// Checks the target of a link that a client sets at run time.
    pub(crate) async fn confine_link(
        &self,
        scope: &Scope,
        actor: &ActorName,
        target: &LinkTarget,
    ) -> Result<Permit, Problem> {
        scope.allows_target(target)?;
        let (permit, desired) = self.take_turn(scope).await?;
        let mut check = Check::new(&desired, actor.namespace());
        check.link(actor.name(), target);
        self.refuse_deployer(scope, check).map(|()| permit)
    }

    /// Checks the providers that would use the new value of a secret.
    pub(crate) async fn confine_secret(
        &self,
        scope: &Scope,
        secret: &SecretRecord,
    ) -> Result<Permit, Problem> {
        let (permit, desired) = self.take_turn(scope).await?;
        if scope.namespace().is_none() {
            return Ok(permit);
        }

        let app = secret.name.app_name();
        let current = desired
            .providers
            .values()
            .filter(|provider| provider.name.app_name() == app);
        let mut providers: Vec<_> = current.map(|provider| (**provider).clone()).collect();

        let targets = providers.iter().filter_map(|provider| {
            let to = &desired
                .migrations
                .get(&provider.name)
                .filter(|migration| migration.is_active())?
                .to;
            Some(weft_compose::ProviderRecord {
                backend: to.backend.clone(),
                config: to.config.clone(),
                ..provider.clone()
            })
        });
        providers.extend(targets.collect::<Vec<_>>());
        providers.extend(
            desired
                .canaries
                .get(&app)
                .into_iter()
                .flat_map(|canary| canary.servers.clone()),
        );

        providers.retain(|provider| {
            sources_of(provider).any(|source| name_of(&app, &source).as_ref() == Some(&secret.name))
        });

        // A password can still be changed for a provider that already breaks a rule.
        let [before, mut after] = [None, Some(secret)].map(|new| {
            let secrets = self.open_secrets(&desired, providers.iter().cloned(), new)?;
            let mut check = Check::new(&desired, app.namespace());
            providers
                .iter()
                .for_each(|provider| check.provider(provider, &|name| secrets.get(name).cloned()));
            let reach = providers.iter().map(|provider| {
                weft_control_plane::policy::reach_of(provider, &|name| secrets.get(name).cloned())
            });
            Ok::<_, Problem>((reach.collect::<Vec<_>>(), check))
        });

        if let (Ok((before, _)), Ok((after, check))) = (&before, &mut after)
            && before == after
        {
            check.breaches.clear();
        }
        self.refuse_deployer(scope, after?.1).map(|()| permit)
    }

    /// Opens the sealed secrets that `providers` refer to. `new` replaces the stored secret of its name.
    fn open_secrets(
        &self,
        desired: &Desired,
        providers: impl Iterator<Item = weft_compose::ProviderRecord>,
        new: Option<&SecretRecord>,
    ) -> Result<BTreeMap<SecretName, weft_secrets::Secret>, Problem> {
        let mut secrets = BTreeMap::new();
        for provider in providers {
            for name in sources_of(&provider).filter_map(|source| name_of(&provider.name.app_name(), &source))
            {
                let record = new
                    .filter(|new| new.name == name)
                    .or(desired.secrets.get(&name).map(|record| &**record));
                if let Some(record) = record.filter(|_| !secrets.contains_key(&name)) {
                    let value = self
                        .services
                        .vault
                        .open_record(&name, record)
                        .map_err(|error| Problem::from(&error))?;
                    secrets.insert(name, value);
                }
            }
        }
        Ok(secrets)
    }

    fn note_refusal(&self, namespace: &str) {
        tracing::info!(namespace, "rejected a change because of the namespace's policy");
        self.services.deployer.metrics.policy_refused();
    }

    fn refuse_deployer(&self, scope: &Scope, check: Check<'_>) -> Result<(), Problem> {
        let messages: Vec<_> = check.breaches.into_iter().map(|(_, message)| message).collect();
        let Some(namespace) = scope.namespace().filter(|_| !messages.is_empty()) else {
            return Ok(());
        };
        self.note_refusal(namespace);
        Err(denied(messages.join("\n")))
    }
}
