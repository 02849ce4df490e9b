//! Restricts clients to one namespace, one app, or reading: which routes they may use, and what they see.
//!
//! The host that receives a request decides whether it is restricted, and says so in a header, which is forwarded to
//! the host that answers. A client that sets the header itself only sees less. Each [`Operation`] says who may
//! use it, and a route that this version does not know is only for admins.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Request};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, request};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use weft_api::{Access, Operation};
use weft_compose::name::DEFAULT_NAMESPACE;
use weft_compose::token::Role;
use weft_compose::{LinkTarget, Manifest};
use weft_control_plane::condition::Condition;
use weft_control_plane::deploy::Deployed;
use weft_control_plane::progress::Progress;
use weft_mesh::NAMESPACE;

use super::rights::Rights;
use crate::admin::Admin;
use crate::admin::transport::names;
use crate::admin::transport::problem::Problem;

/// The header that names the only app that may be changed.
const APP: &str = "weft-app";

/// The namespace and app that a request is restricted to, if any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    namespace: Option<Arc<str>>,
    /// `NAMESPACE/APP`.
    app: Option<Arc<str>>,
}

impl<S: Sync> FromRequestParts<S> for Scope {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut request::Parts, _: &S) -> Result<Self, Problem> {
        Self::of(&parts.headers)
    }
}

/// Refuses routes that a restricted client may not use.
pub(crate) async fn check(request: Request, next: Next) -> Response {
    match Scope::of(request.headers()).and_then(|scope| scope.admits(access_of(&request))) {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    }
}

/// Restricts a request to what a token's role allows.
///
/// # Errors
/// If the role does not allow the request at all.
pub(crate) fn restrict(request: &mut Request, role: &Role, rights: Rights) -> Result<(), Problem> {
    let reads = request.method() == Method::GET;
    let access = access_of(request);
    let (namespace, app) = match role {
        Role::Admin => return Ok(()),
        Role::Reader if reads && access != Access::Admin => return Ok(()),
        Role::Reader if access == Access::Stores && rights.reads_stores => return Ok(()),
        Role::Reader => {
            return Err(denied(
                "the token has the role `reader`: this request requires the role `admin`, or `deployer` if it concerns one app"
                    .to_owned(),
            ));
        }
        Role::NamespaceDeployer(namespace) => (namespace.as_str(), None),
        Role::AppDeployer(app) => (app.namespace(), (!reads).then_some(app.as_str())),
    };
    for (header, name) in [(NAMESPACE, namespace)]
        .into_iter()
        .chain(app.map(|app| (APP, app)))
    {
        let value =
            HeaderValue::from_str(name).map_err(|_| denied(format!("the role `{role}` is invalid")))?;
        request.headers_mut().insert(header, value);
    }
    Ok(())
}

fn access_of(request: &Request) -> Access {
    Operation::find(request.method(), request.uri().path())
        .map_or(Access::Admin, |operation| operation.access)
}

pub(crate) fn denied(detail: String) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "denied", detail)
}

impl Scope {
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        let named = |header| match headers.get(header).map(HeaderValue::to_str).transpose() {
            Ok(name) => Ok(name.map(Arc::from)),
            Err(_) => Err(denied(format!(
                "the value of the header {header} is not a valid name"
            ))),
        };
        Ok(Self {
            namespace: named(NAMESPACE)?,
            app: named(APP)?,
        })
    }

    /// # Errors
    /// The request is restricted to a namespace, and an operation with this `access` concerns the whole lattice.
    pub(crate) fn admits(&self, access: Access) -> Result<(), Problem> {
        match &self.namespace {
            Some(namespace) if !access.admits_namespace() => Err(denied(format!(
                "this request concerns the whole lattice, but these credentials are restricted to the namespace \
                 `{namespace}`: the request requires the permissions of a host, or a token with the role `admin`"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the scope for link targets. It drops the app restriction, because an app may link to anything in its
    /// namespace that allows the link.
    pub(crate) fn of_targets(&self) -> Self {
        Self {
            app: None,
            ..self.clone()
        }
    }

    /// The namespace that the request is restricted to, if any.
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    /// Whether log lines, spans and counts of `actor` are visible; `None` means the host's own lines.
    pub(crate) fn can_see_actor(&self, actor: Option<&str>) -> bool {
        match (&self.namespace, actor) {
            (None, _) => true,
            (Some(own), Some(actor)) => actor.split('/').next() == Some(own),
            (Some(_), None) => false,
        }
    }

    /// Whether objects in `namespace` are visible and may be changed.
    pub(crate) fn has(&self, namespace: &str) -> bool {
        self.namespace.as_deref().is_none_or(|own| own == namespace)
    }

    /// # Errors
    /// The request is restricted to another namespace.
    pub(crate) fn allows(&self, namespace: &str) -> Result<(), Problem> {
        match self.namespace.as_deref() {
            Some(own) if own != namespace && namespace == DEFAULT_NAMESPACE => Err(denied(format!(
                "these credentials are restricted to the namespace `{own}`, but the request concerns `{namespace}`: write \
                 `namespace: {own}` in the manifest, or `{own}/` before the name"
            ))),
            Some(own) if own != namespace => Err(denied(format!(
                "these credentials are restricted to the namespace `{own}`, but the request concerns `{namespace}`"
            ))),
            _ => Ok(()),
        }
    }

    /// Like [`Self::allows`], for the full name of an app or of one of its parts.
    ///
    /// # Errors
    /// The request is restricted to another namespace or app.
    pub(crate) fn allows_name(&self, name: &str) -> Result<(), Problem> {
        self.allows(name.split('/').next().unwrap_or_default())?;
        match self.app.as_deref() {
            Some(own) if !name.split('/').take(2).eq(own.split('/')) => Err(denied(format!(
                "these credentials may change only the app `{own}`, not `{name}`"
            ))),
            _ => Ok(()),
        }
    }

    /// Like [`Self::allows`], for an app and everything that it links to.
    ///
    /// # Errors
    /// The app or one of its targets is in another namespace.
    pub(crate) fn allows_app(&self, manifest: &Manifest) -> Result<(), Problem> {
        self.allows_name(manifest.app.value.as_str())?;
        for link in manifest.actors.values().flat_map(|actor| actor.links.values()) {
            self.allows_target(&link.target.value)?;
        }
        let providers = manifest.triggers.iter().filter_map(|one| one.trigger.provider());
        for provider in providers {
            self.allows_link_to(provider.namespace())?;
        }
        Ok(())
    }

    /// # Errors
    /// The target is in another namespace.
    pub(crate) fn allows_target(&self, target: &LinkTarget) -> Result<(), Problem> {
        match target {
            LinkTarget::Provider { name, .. } => self.allows_link_to(name.namespace()),
            LinkTarget::Actor { name } => self.allows_link_to(name.namespace()),
            LinkTarget::Http { .. } | LinkTarget::Removed => Ok(()),
        }
    }

    fn allows_link_to(&self, namespace: &str) -> Result<(), Problem> {
        match self.namespace.as_deref() {
            Some(own) if own != namespace => Err(denied(format!(
                "these credentials are restricted to the namespace `{own}`, but a link or a trigger concerns `{namespace}`: ask an admin \
                 to make this change"
            ))),
            _ => Ok(()),
        }
    }

    /// Like [`names::complete`], but only accepts names within the request's namespace.
    ///
    /// # Errors
    /// No name matches, several do, or it is in another namespace.
    pub(crate) fn complete<'a, N>(
        &self,
        kind: &str,
        text: &str,
        known: impl Iterator<Item = &'a N> + Clone,
    ) -> Result<N, Problem>
    where
        N: Clone + std::fmt::Display + 'a,
    {
        // An app's name has two parts, all others three.
        let parts = if kind == "app" { 2 } else { 3 };
        if let Some((namespace, _)) = text.split_once('/').filter(|_| text.split('/').count() == parts) {
            self.allows(namespace)?;
        }
        let name = names::complete(kind, text, known)?;
        self.allows_name(&name.to_string())?;
        Ok(name)
    }

    /// Filters `conditions` to those that the sender may see.
    pub(crate) fn conditions(&self, mut conditions: Vec<Condition>) -> Vec<Condition> {
        conditions.retain(|condition| match &condition.app {
            Some(app) => self.has(app.namespace()),
            None => self.namespace.is_none(),
        });
        conditions
    }

    /// The result of a change with only the visible conditions.
    pub(crate) fn shown(&self, deployed: Deployed) -> Deployed {
        Deployed {
            conditions: self.conditions(deployed.conditions),
            ..deployed
        }
    }
}

impl Admin {
    /// This host's progress, with only the visible records and conditions.
    pub(crate) fn progress(&self, scope: &Scope) -> Progress {
        let progress = self.services.deployer.progress();
        match &scope.namespace {
            None => progress,
            Some(namespace) => Progress {
                desired: Arc::new(progress.desired.of_namespace(namespace)),
                conditions: scope.conditions(progress.conditions),
                ..progress
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restricted() -> Scope {
        Scope {
            namespace: Some("team".into()),
            app: None,
        }
    }

    #[test]
    fn short_names_are_completed_only_within_the_clients_namespace() {
        use weft_compose::ActorName;
        let known: Vec<ActorName> = ["team/shop/cart"]
            .iter()
            .map(|name| name.parse().unwrap())
            .collect();
        let complete = |text: &str| {
            let found = restricted().complete("actor", text, known.iter());
            found.map(|name| name.to_string()).map_err(|problem| problem.code)
        };
        assert_eq!(complete("cart"), Ok("team/shop/cart".to_owned()));
        assert_eq!(complete("other/shop/cart"), Err("denied"));
        assert_eq!(complete("cash"), Err("unknown-name"));
    }

    #[test]
    fn client_of_a_namespace_cannot_deploy_links_to_another_namespace() {
        let app = |namespace: &str, provider: &str| {
            let text = format!(
                "apiVersion: weft/v1\nnamespace: {namespace}\nname: shop\nactors:\n  cart:\n    component: a.wasm\n    \
                 links:\n      wasi:keyvalue: {{ provider: {provider} }}\n"
            );
            let manifest = weft_compose::manifest::parse("app.yaml", &text).unwrap();
            restricted().allows_app(&manifest).map_err(|problem| problem.code)
        };
        assert_eq!(app("team", "team/stores/carts"), Ok(()));
        assert_eq!(app("team", "other/stores/carts"), Err("denied"));
        assert_eq!(app("other", "other/stores/carts"), Err("denied"));
    }
}
