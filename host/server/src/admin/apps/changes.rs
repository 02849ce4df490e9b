//! Requests that change what is deployed.
//!
//! The handlers complete short names, identify the sender, and log the outcome. [`weft_control_plane::deploy`] validates and writes
//! the change.

use std::path::PathBuf;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use weft_api as api;
use weft_api::{Changed, DeleteLink, Deploy, LinkTo, PutLink};
use weft_compose::manifest::parse;
use weft_compose::platform::{Need, need};
use weft_compose::{ActorName, AppName, InterfacePattern, LinkTarget, ProviderName, check_provider};
use weft_control_plane::deploy::{DeployOptions, Deployed};
use weft_control_plane::desired::Desired;
use weft_engine::component::ComponentBytes;
use weft_engine::digest::Digest;
use weft_engine::settings::artifact_len_max;
use weft_runtime::artifact::patch;

use super::uploads::{self, Piece};
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::confinement::Artifacts;
use crate::admin::security::scope::Scope;
use crate::admin::transport::body;
use crate::admin::transport::problem::{Checked, JsonBody, Problem};

/// Maximum number of concurrent pushes. Each push holds a component in memory and starts a compiler process.
pub(crate) const PUSHES_MAX: usize = 2;
/// How long a push waits for its turn: compiling a large component takes a minute.
const PUSH_WAIT_MAX: Duration = Duration::from_secs(120);
/// Maximum size of one piece of a component in bytes, so that the piece fits into a NATS message.
const PIECE_LEN_MAX: u64 = 1 << 20;
/// Maximum length of a manifest's file name in bytes, because each error repeats the name.
const FILE_LEN_MAX: usize = 255;
/// Longest bucket name, in bytes, as in a manifest.
const BUCKET_LEN_MAX: usize = 255;

/// Whether this host stores a component.
pub(crate) async fn has_artifact(
    State(admin): State<Admin>,
    scope: Scope,
    Checked(Path(digest)): Checked<Path<String>>,
) -> Result<StatusCode, Problem> {
    Ok(if is_readable(&admin, &scope, parse_digest(&digest)?) {
        StatusCode::OK
    } else {
        StatusCode::NOT_FOUND
    })
}

/// Whether this host stores a component that the client may use.
fn is_readable(admin: &Admin, scope: &Scope, digest: Digest) -> bool {
    let deployer = &admin.services.deployer;
    deployer.components().has(digest)
        && !admin
            .confinement
            .is_foreign(scope, &deployer.progress().desired, digest)
}

/// Receives a component, compiles it, and stores it if this host can run it.
pub(crate) async fn put_artifact(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    Checked(Path(digest)): Checked<Path<String>>,
    Checked(Query(query)): Checked<Query<api::PushQuery>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<api::Pushed>, Problem> {
    let by = sender.with_note(None);
    let base = query.base.as_deref().map(parse_digest).transpose()?;
    let base = base.filter(|base| is_readable(&admin, &scope, *base));

    let pushed = match push(&admin, &digest, base, &headers, body).await {
        Ok(None) => {
            return Ok(Json(api::Pushed {
                component: digest,
                component_bytes: None,
                also_on: None,
                warning: None,
                more: true,
            }));
        }
        Ok(Some(pushed)) => {
            admin.confinement.note_upload(&scope, parse_digest(&digest)?);
            Ok(pushed)
        }
        Err(problem) => Err(problem),
    };

    match &pushed {
        Ok(Pushed {
            len,
            also_on,
            warning,
        }) => {
            tracing::info!(
                by,
                component = digest,
                len,
                also_on,
                warning,
                "a component was pushed"
            );
        }
        Err(problem) => log_refusal(&by, "push of a component", problem),
    }

    pushed.map(|pushed| {
        Json(api::Pushed {
            component: digest,
            component_bytes: Some(pushed.len as u64),
            also_on: pushed.also_on,
            warning: pushed.warning,
            more: false,
        })
    })
}

/// A stored component.
struct Pushed {
    len: usize,
    /// The second host that stores the component.
    also_on: Option<String>,
    /// Why no second host stores the component.
    warning: Option<String>,
}

/// Waits until the request may hold a component in memory.
pub(super) async fn push_turn(admin: &Admin) -> Result<tokio::sync::OwnedSemaphorePermit, Problem> {
    let turn = tokio::time::timeout(PUSH_WAIT_MAX, admin.pushes.clone().acquire_owned()).await;
    turn.ok().and_then(Result::ok).ok_or_else(|| {
        let detail = format!("{PUSHES_MAX} other components are being pushed: try again later");
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail)
    })
}

/// Returns the component that a request's `body` stands for. The body is the component, or a patch against `base`.
async fn component_in(admin: &Admin, base: Option<Digest>, body: Vec<u8>) -> Result<Vec<u8>, Problem> {
    if !patch::is_patch(&body) {
        return Ok(body);
    }
    let refused = |reason: String| {
        let detail = format!("{reason}: send the whole component");
        Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "digest", detail)
    };

    let base = base
        .ok_or_else(|| refused("the body is a patch, and this host does not have its `base`".to_owned()))?;
    let patched = admin
        .services
        .deployer
        .components()
        .patched(base, body.into())
        .await;
    patched.map_err(|error| refused(error.to_string()))
}

/// Receives a component or a patch against `base`, or a piece of either. `None` if more pieces must follow.
async fn push(
    admin: &Admin,
    digest: &str,
    base: Option<Digest>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Option<Pushed>, Problem> {
    admin.refuse_when_draining()?;
    let digest = parse_digest(digest)?;
    let (body, come) = match Piece::of(headers)? {
        None => (Some(body), Vec::new()),
        Some(piece) => {
            let bytes = body::read(body, PIECE_LEN_MAX).await?;
            match admin.uploads.take(digest, piece, &bytes)? {
                Some(all) => (None, all),
                None => return Ok(None),
            }
        }
    };

    // The first push of this component may still have a turn. A repeated push must not take the turn of other clients while it waits.
    let components = admin.services.deployer.components();
    components.wait_for_compilation(digest).await;
    let turn = push_turn(admin).await?;
    let bytes = match body {
        Some(body) => body::read(body, artifact_len_max()).await.map_err(|problem| {
            if problem.status == StatusCode::PAYLOAD_TOO_LARGE {
                uploads::too_large()
            } else {
                problem
            }
        })?,
        None => come,
    };

    let bytes = component_in(admin, base, bytes).await?;
    let found = Digest::of(&bytes);
    if found != digest {
        let detail = format!(
            "the request body has the digest {found}, not {digest}: the upload may have been \
            truncated or modified in transit"
        );
        return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "digest", detail));
    }
    let component = ComponentBytes {
        // Error messages identify the component by this path.
        path: PathBuf::from(digest.to_string()),
        digest,
        bytes,
    };
    let component = component.within_limits();
    let component = component
        .map_err(|error| Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "component", error.to_string()))?;

    if let Some(base) = base {
        components.note_base(digest, base);
    }
    // A compilation can outlast the timeout of a push.
    let loaded = components.add_in_task(component, turn).await;
    let len = loaded
        .map(|loaded| loaded.description.len)
        .map_err(|error| Problem::from(&error))?;
    let (also_on, warning) = match &admin.status.mesh {
        None => (None, None),
        Some(mesh) => match mesh.artifacts().replicate(digest).await {
            Ok(Some(host)) => (Some(host), None),
            Ok(None) => (
                None,
                Some("no second host has the component: this is the only host".to_owned()),
            ),
            Err(reason) => (None, Some(format!("no second host has the component: {reason}"))),
        },
    };
    Ok(Some(Pushed {
        len,
        also_on,
        warning,
    }))
}

/// Deploys a manifest.
pub(crate) async fn deploy(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<Deploy>,
) -> Result<Json<Changed>, Problem> {
    let by = sender.with_note(request.by.as_deref());
    let deployed = deploy_manifest(&admin, &scope, request, &by).await;
    finish(&scope, &by, "deploy", deployed)
}

pub(crate) async fn deploy_manifest(
    admin: &Admin,
    scope: &Scope,
    request: Deploy,
    by: &str,
) -> Result<Deployed, Problem> {
    admin.refuse_when_draining()?;
    let Deploy {
        manifest: text,
        mut file,
        digests,
        dry_run,
        expect,
        immediate,
        paused,
        break_callers,
        no_copy,
        migrations,
        skipped_migrations,
        signatures,
        ..
    } = request;
    file.truncate(file.floor_char_boundary(FILE_LEN_MAX));

    // Parsing a large manifest would block the async runtime.
    let parsed = tokio::task::spawn_blocking(move || {
        let parsed = parse(&file, &text);
        (text, parsed)
    });
    let (text, parsed) = parsed.await.map_err(|error| {
        Problem::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "manifest",
            format!("failed to read the manifest: {error}"),
        )
    })?;
    let manifest = parsed.map_err(|faults| Problem::faults(&faults, &text))?;

    let app = &manifest.app.value;
    let desired = admin.services.deployer.progress().desired;
    let is_namesake = |other: &&AppName| other.app() == app.app() && scope.has(other.namespace());
    let namesake = desired
        .apps
        .keys()
        .find(is_namesake)
        .filter(|_| !desired.apps.contains_key(app));

    let digests = digests
        .into_iter()
        .map(|(actor, digest)| Ok((actor, parse_digest(&digest)?)));
    let digests = digests.collect::<Result<_, Problem>>()?;
    let artifacts = Artifacts {
        is_rollback: false,
        digests: &digests,
        signatures: Some(&signatures),
    };
    let mut permit = admin
        .confine_manifest(scope, (&manifest, &text), artifacts)
        .await?;

    let deployed = admin
        .services
        .deployer
        .deploy_stored(
            &manifest,
            &digests,
            by,
            DeployOptions {
                dry_run,
                expect,
                digest: None,
                immediate,
                paused,
                break_callers,
                no_copy,
                migrations,
                skipped_migrations,
                ..DeployOptions::default()
            },
        )
        .await;
    let mut deployed = deployed.map_err(|error| Problem::of_change(&error, &text))?;

    deployed.warnings.append(&mut permit.warnings);
    if dry_run {
        deployed
            .warnings
            .extend(admin.services.mover.preview(&manifest).await);
    }
    deployed.warnings.extend(namesake.map(|other| {
        format!("{app} is a new app and does not replace {other}, which stays deployed with its triggers and its data")
    }));
    Ok(deployed)
}

/// Runs the schema migrations that the leader sent for a database on this host.
pub(crate) async fn migrate_schema(
    State(admin): State<Admin>,
    JsonBody(request): JsonBody<api::MigrateSchema>,
) -> Result<Json<api::MigratedSchema>, Problem> {
    admin.refuse_when_draining()?;
    let migrated = admin.services.deployer.migrate_here(&request).await;
    migrated
        .map(Json)
        .map_err(|why| Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "store", why.to_string()))
}

/// Pauses the writes to an empty store that the leader is about to leave.
pub(crate) async fn hold_writes(
    State(admin): State<Admin>,
    JsonBody(request): JsonBody<api::HoldWrites>,
) -> Result<Json<api::ops::AnyObject>, Problem> {
    let held = admin.services.deployer.hold_writes(&request).await;
    held.map(|()| Json(api::ops::AnyObject::new()))
        .map_err(|reason| Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "store", reason))
}

/// Gives up the changes for which writes are paused, so that a host can resume its writes.
pub(crate) async fn end_holds(State(admin): State<Admin>) -> Result<Json<api::EndedHolds>, Problem> {
    Ok(Json(admin.services.deployer.end_holds().await?))
}

/// Deletes an app.
pub(crate) async fn delete_app(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    Checked(Path((namespace, app))): Checked<Path<(String, String)>>,
    Checked(Query(query)): Checked<Query<api::DeleteAppQuery>>,
) -> Result<Json<Changed>, Problem> {
    let by = sender.with_note(None);
    let deleted = async {
        admin.refuse_when_draining()?;
        let name = AppName::new(&namespace, &app)
            .map_err(|error| Problem::new(StatusCode::BAD_REQUEST, "name", error.to_string()))?;
        scope.allows_name(name.as_str())?;
        let deleted = admin
            .services
            .deployer
            .delete_app(&name, query.break_callers, &by)
            .await;
        deleted.map_err(|error| Problem::of_change(&error, ""))
    };
    finish(&scope, &by, "deletion of an app", deleted.await)
}

/// Links an import of an actor.
pub(crate) async fn put_link(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<PutLink>,
) -> Result<Json<Changed>, Problem> {
    let by = sender.with_note(request.by.as_deref());
    let linked = async {
        admin.refuse_when_draining()?;
        let deployer = &admin.services.deployer;
        let desired = admin.progress(&scope).desired;
        let actor = scope.complete("actor", &request.actor, desired.actors.keys())?;
        let target = target(
            &desired,
            &scope.of_targets(),
            &actor,
            &request.interface.interface,
            request.to,
        )?;
        let _permit = admin.confine_link(&scope, &actor, &target).await?;
        let linked = deployer.put_link(&actor, &request.interface, target, &by).await;
        linked.map_err(|error| Problem::of_change(&error, ""))
    };
    finish(&scope, &by, "link", linked.await)
}

/// Deletes a link.
pub(crate) async fn delete_link(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<DeleteLink>,
) -> Result<Json<Changed>, Problem> {
    let by = sender.with_note(request.by.as_deref());
    let deleted = async {
        admin.refuse_when_draining()?;
        let deployer = &admin.services.deployer;
        let actor = scope.complete(
            "actor",
            &request.actor,
            admin.progress(&scope).desired.actors.keys(),
        )?;
        let deleted = deployer.delete_link(&actor, &request.interface, &by).await;
        deleted.map_err(|error| Problem::of_change(&error, ""))
    };
    finish(&scope, &by, "deletion of a link", deleted.await)
}

/// The full form of a link target in a request. A short name is looked up in the actor's own app first.
fn target(
    desired: &Desired,
    scope: &Scope,
    actor: &ActorName,
    interface: &InterfacePattern,
    to: LinkTo,
) -> Result<LinkTarget, Problem> {
    let wrong = |detail: &str| Problem::new(StatusCode::BAD_REQUEST, "target", detail);
    let LinkTo {
        provider,
        actor: callee,
        allow,
        name,
        bucket,
        shared,
    } = to;

    // An actor takes precedence over a custom provider of the same name, unless only the provider is in the caller's app.
    let is_custom = |name: &str| {
        let is_own_actor = ActorName::new(actor.namespace(), actor.app(), name)
            .is_ok_and(|own| desired.actors.contains_key(&own));
        need(interface) == Need::Actor
            && !is_own_actor
            && provider_named(desired, scope, actor, interface, name).is_ok_and(|provider| {
                provider.app_name() == actor.app_name()
                    || scope.complete("actor", name, desired.actors.keys()).is_err()
            })
    };

    let (provider, callee) = match (provider, callee, &allow, name) {
        (None, None, None, Some(name))
            if matches!(need(interface), Need::Actor | Need::Http) && !is_custom(&name) =>
        {
            (None, Some(name))
        }
        (None, None, None, Some(name)) => (Some(name), None),
        (provider, callee, _, None) => (provider, callee),
        _ => {
            return Err(wrong(
                "a link must set exactly one of `provider`, `actor`, `allow` and `name`",
            ));
        }
    };

    if provider.is_none() && (bucket.is_some() || shared) {
        return Err(wrong("`bucket` and `shared` apply only to links to a provider"));
    }

    match (provider, callee, allow) {
        (Some(name), None, None) => {
            let bucket_is_text = |bucket: &String| {
                (1..=BUCKET_LEN_MAX).contains(&bucket.len()) && !bucket.contains(char::is_control)
            };
            if !bucket.as_ref().is_none_or(bucket_is_text) {
                return Err(wrong(
                    "a bucket name must be 1 to 255 bytes long, without control characters",
                ));
            }

            let name = provider_named(desired, scope, actor, interface, &name)?;
            Ok(LinkTarget::Provider { name, bucket, shared })
        }
        (None, Some(name), None) => {
            let own = ActorName::new(actor.namespace(), actor.app(), &name).ok();
            let name = match own.filter(|own| desired.actors.contains_key(own)) {
                Some(own) => own,
                None => scope.complete("actor", &name, desired.actors.keys())?,
            };
            Ok(LinkTarget::Actor { name })
        }
        (None, None, Some(mut allow)) => {
            allow.sort();
            allow.dedup();
            Ok(LinkTarget::Http { allow })
        }
        _ => Err(wrong(
            "a link must set exactly one of `provider`, `actor`, `allow` and `name`",
        )),
    }
}

fn provider_named(
    desired: &Desired,
    scope: &Scope,
    actor: &ActorName,
    interface: &InterfacePattern,
    name: &str,
) -> Result<ProviderName, Problem> {
    let own = ProviderName::new(actor.namespace(), actor.app(), name).ok();
    let name = match own.filter(|own| desired.providers.contains_key(own)) {
        Some(own) => own,
        None => scope.complete("provider", name, desired.providers.keys())?,
    };
    // Planning reads only the actor's own app, so a provider of another app must be checked here.
    if let Some(record) = desired.providers.get(&name) {
        check_provider(interface, name.as_str(), record.capability, &record.backend)
            .map_err(|kind| Problem::refused(&kind))?;
    }
    Ok(name)
}

pub(crate) fn parse_digest(text: &str) -> Result<Digest, Problem> {
    text.parse().map_err(|error: weft_engine::digest::DigestError| {
        Problem::new(StatusCode::BAD_REQUEST, "digest", error.to_string())
    })
}

pub(crate) fn finish(
    scope: &Scope,
    by: &str,
    what: &str,
    result: Result<Deployed, Problem>,
) -> Result<Json<Changed>, Problem> {
    match &result {
        Ok(Deployed {
            index,
            changed,
            conditions,
            ..
        }) => {
            tracing::info!(by, index, changed, conditions = conditions.len(), "{what}: done");
        }
        Err(problem) => log_refusal(by, what, problem),
    }
    result.map(|deployed| Json(scope.shown(deployed).into()))
}

fn log_refusal(by: &str, what: &str, problem: &Problem) {
    // Manifest errors are not logged, because they quote lines that may contain passwords. The response includes them.
    let detail = match problem.code {
        "manifest" => "the manifest has errors, which are listed in the response",
        _ => &problem.detail,
    };
    tracing::warn!(by, code = problem.code, detail, "{what}: refused");
}
