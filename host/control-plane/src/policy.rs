//! Checks apps against the policy of their namespace.
//!
//! A [`Check`] collects the rules that the parts of an app break. The admin API refuses a deployer's change that breaks a
//! rule. The reconciler reports deployed apps that break a rule, and keeps them running.

pub mod totals;

use std::borrow::Cow;
use std::collections::BTreeMap;

use weft_compose::fault::Span;
use weft_compose::policy::routes::{self, RouteRefusal, RouteScope};
use weft_compose::policy::{Kind, PUBLIC, PolicyRecord};
use weft_compose::token::Role;
use weft_compose::{
    AllowPattern, AppName, LinkTarget, Manifest, ProviderRecord, RouteRecord, SecretName, SecretSource,
    Trigger,
};
use weft_os::clock::seconds_now;
use weft_providers::SecretValues;
use weft_providers::reach::Reach;
use weft_secrets::Secret;

use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;
use crate::secret::opened::{
    Expanded, name_of, sources_in, sources_of, sources_of_actor, sources_of_command,
};

/// Returns the value of a sealed secret, if the secret exists.
pub(crate) type Reveal<'a> = &'a dyn Fn(&SecretName) -> Option<Secret>;

/// The policy that applies to `namespace`.
pub fn of<'d>(desired: &'d Desired, namespace: &str) -> Cow<'d, PolicyRecord> {
    match desired.policies.get(namespace) {
        Some(policy) => Cow::Borrowed(policy),
        None => Cow::Owned(PolicyRecord::default_of(namespace)),
    }
}

/// The rules that an app breaks.
pub struct Check<'a> {
    pub policy: Cow<'a, PolicyRecord>,
    desired: &'a Desired,
    /// The position in the manifest of the part that is being checked.
    pub at: Span,
    /// A message for each broken rule, with the position of the part that breaks it.
    pub breaches: Vec<(Span, String)>,
}

impl<'a> Check<'a> {
    pub fn new(desired: &'a Desired, namespace: &str) -> Self {
        Self {
            policy: of(desired, namespace),
            desired,
            at: Span::default(),
            breaches: Vec::new(),
        }
    }

    /// Records that no rule of `kind` allows `what`. `rule` is the narrowest rule that would allow it.
    fn refuse(&mut self, what: &str, kind: Kind, rule: &str) {
        let is_plain = rule
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte));
        let rule = if is_plain {
            rule.to_owned()
        } else {
            format!("'{}'", rule.replace('\'', r"'\''"))
        };
        let namespace = &self.policy.namespace;
        self.report(format!(
            "{what}, and no `{kind}` rule in the policy of the namespace {namespace} allows that: an admin can allow it \
             with `weft policy allow {namespace} {kind} {rule}`"
        ));
    }

    pub fn report(&mut self, message: String) {
        if !self.breaches.iter().any(|(_, known)| *known == message) {
            self.breaches.push((self.at, message));
        }
    }

    fn name(&mut self, what: &str, kind: Kind, name: &str) {
        if !self.policy.allows_name(kind, name) {
            self.refuse(&format!("{what} {name}"), kind, name);
        }
    }

    /// Checks everything that a manifest names, except its components and the totals of its namespace. A rollback may keep
    /// the providers that the app already has, so that a deployer can undo an admin's release.
    pub fn manifest(&mut self, manifest: &Manifest, is_rollback: bool, reveal: Reveal<'_>) {
        for (name, actor) in &manifest.actors {
            self.at = actor.name.span;
            let sources = actor
                .secrets
                .values()
                .cloned()
                .chain(sources_in(actor.env.values()));
            self.secrets(&format!("the actor {name}"), sources);

            for link in actor.links.values() {
                self.at = link.target.span;
                self.link(name, &link.target.value);
            }
        }

        for provider in manifest.providers.values() {
            self.at = provider.name.span;
            let record = provider.record();
            let is_kept = self.desired.providers.get(&record.name).is_some_and(|own| {
                (&own.backend, &own.config, &own.command)
                    == (&record.backend, &record.config, &record.command)
            });
            if !(is_rollback && is_kept) {
                self.provider(&record, reveal);
            }
        }

        let others = self.foreign_routes();
        let own = routes_of(self.desired, Some(&manifest.app.value));
        for declared in &manifest.triggers {
            if let Trigger::Route(route) = &declared.trigger {
                self.at = declared.actor;
                // A route that the app already has takes nothing from anyone, even if a wider route was added since.
                let is_kept = own.iter().any(|own| own.claims().eq(route.claims()));
                self.route(route, if is_kept { &[] } else { &others });
            }
        }
    }

    fn secrets(&mut self, user: &str, sources: impl Iterator<Item = SecretSource>) {
        for source in sources.filter(|source| !matches!(source, SecretSource::Sealed(_))) {
            self.name(
                &format!("{user} reads the secret"),
                Kind::Secret,
                &source.to_string(),
            );
        }
    }

    pub fn link(&mut self, actor: &str, target: &LinkTarget) {
        let LinkTarget::Http { allow } = target else {
            return;
        };
        for pattern in allow {
            if self.policy.allows_link(pattern) {
                continue;
            }
            if pattern.to_string().starts_with("*://")
                && pattern.server_text().ends_with(":80-443")
                && !pattern.is_for_any_host()
            {
                // The rule for this pattern would open all ports in between.
                self.report(format!(
                    "the actor {actor} connects to {pattern}, and no `destination` rule allows that: write http:// or https:// \
                     instead of *://, and the next refusal names the rule"
                ));
            } else {
                let rule = if pattern.is_for_any_host() {
                    PUBLIC.to_owned()
                } else {
                    pattern.server_text()
                };
                self.refuse(
                    &format!("the actor {actor} connects to {pattern}"),
                    Kind::Destination,
                    &rule,
                );
            }
        }
    }

    pub fn provider(&mut self, record: &ProviderRecord, reveal: Reveal<'_>) {
        let user = format!("the provider {}", record.name.name());
        self.name(
            &format!("{user} uses the backend"),
            Kind::Backend,
            &record.backend,
        );
        self.secrets(
            &user,
            sources_of(record).chain(record.command.iter().flat_map(sources_of_command)),
        );
        if let Some(program) = record.command.as_ref().and_then(|command| command.args.first()) {
            self.name(&format!("{user} starts the program"), Kind::Command, program);
        }

        let Some((reach, is_secret)) = reach_of(record, reveal) else {
            // The provider can't be opened without its secrets. It is checked when they are stored.
            return;
        };

        // A message must not reveal what a secret contains.
        let shown = |text: &str, placeholder: &str| {
            let is_written = !is_secret || record.config.values().any(|value| value.contains(text));
            if is_written {
                text.to_owned()
            } else {
                placeholder.to_owned()
            }
        };
        self.provider_servers(&user, &reach, &shown);
        self.provider_paths(&user, &reach, &shown);

        if let Some(bucket) = reach
            .cloud_identity
            .filter(|bucket| !self.policy.allows_name(Kind::CloudIdentity, bucket))
        {
            let bucket = if is_secret {
                format!("{}:BUCKET", record.backend)
            } else {
                bucket
            };
            let what = format!("{user} has no key, so it would use the cloud identity of the hosts");
            self.refuse(&what, Kind::CloudIdentity, &bucket);
        }

        if let Some(option) = reach.unclear {
            self.report(format!(
            "the option `{option}` of {user} is missing, is malformed or has an unsupported parameter, so the \
             policy's `destination` rules can't be checked: compare it with the documentation of its backend"
        ));
        }
    }

    /// Checks the servers that a provider connects to, whose names `shown` hides if they come from a secret.
    fn provider_servers(&mut self, user: &str, reach: &Reach, shown: &dyn Fn(&str, &str) -> String) {
        for (host, port) in &reach.servers {
            let bracketed = if host.contains(':') && !host.starts_with('[') {
                format!("[{host}]")
            } else {
                host.clone()
            };
            if !self.allows_server(&bracketed, *port) {
                let (what, rule) = match shown(host, "").as_str() {
                    "" => (
                        "the server that its secret names".to_owned(),
                        "HOST:PORT".to_owned(),
                    ),
                    _ => (format!("{bracketed}:{port}"), format!("{bracketed}:{port}")),
                };
                self.refuse(&format!("{user} connects to {what}"), Kind::Destination, &rule);
            }
        }

        if reach.uses_cloud_endpoint
            && ![PUBLIC, "*:*"]
                .iter()
                .any(|rule| self.policy.has(Kind::Destination, rule))
        {
            self.refuse(
                &format!("{user} connects to the public endpoint of its cloud"),
                Kind::Destination,
                PUBLIC,
            );
        }
    }

    /// Checks the files and sockets that a provider uses, whose paths `shown` hides if they come from a secret.
    fn provider_paths(&mut self, user: &str, reach: &Reach, shown: &dyn Fn(&str, &str) -> String) {
        let paths = reach.files.iter().chain(&reach.sockets);
        for path in paths.map(|path| path.to_string_lossy()) {
            if self.policy.allows_path(&path) {
                continue;
            }

            let is_plain = Kind::Path.normalized(&path).is_ok();
            let path = shown(&path, "PATH");
            if is_plain {
                self.refuse(&format!("{user} uses {path} on the hosts"), Kind::Path, &path);
            } else {
                self.report(format!("{user} uses {path} on the hosts, which no `path` rule can allow: write an absolute path without `..`"));
            }
        }
    }

    /// Whether the host may connect to a server on behalf of the namespace, even at a private address.
    fn allows_server(&self, host: &str, port: u16) -> bool {
        AllowPattern::to("tcp", host, Some(port))
            .is_some_and(|pattern| self.policy.names_destination(&pattern))
            || self.policy.has(Kind::Destination, "*:*")
    }

    fn route(&mut self, route: &RouteRecord, others: &[RouteScope]) {
        if let Some((host, port)) = route.options.jwt.as_ref().and_then(|jwt| jwt.server())
            && !self.allows_server(host, port)
        {
            let server = format!("{host}:{port}");
            self.refuse(
                &format!("the {route} fetches keys from {server}"),
                Kind::Destination,
                &server,
            );
        }
        let scope = RouteScope::of(route);
        match routes::check(&self.policy, &scope, others) {
            Ok(()) => {}
            Err(RouteRefusal::NotGranted) => self.refuse(&format!("the app has the route {scope}"), Kind::Route, &scope.to_string()),
            Err(RouteRefusal::Claimed) if !self.policy.has(Kind::Route, &scope.to_string()) => {
                let what = format!("the route {scope} would take requests that are meant for another namespace");
                self.refuse(&what, Kind::Route, &scope.to_string());
            }
            Err(_) => self.report(format!(
                "the route {scope} belongs to another namespace, and no `route` rule can share it: choose another host name \
                 or path, or have an admin deploy the app"
            )),
        }
    }

    /// The routes of the other namespaces, and the scopes that their policies grant them.
    fn foreign_routes(&self) -> Vec<RouteScope> {
        let own = self.policy.namespace.as_str();
        let (kept, routes): (Vec<_>, Vec<_>) = routes_of(self.desired, None)
            .into_iter()
            .partition(|route| route.app.namespace() == own);
        // A grant of the very scope that this namespace already serves gives the other namespace nothing.
        let is_effective = |grant: &RouteScope| !kept.iter().any(|route| RouteScope::of(route) == *grant);
        let policies = self
            .desired
            .policies
            .values()
            .filter(|policy| policy.namespace != own);
        routes
            .into_iter()
            .map(RouteScope::of)
            .chain(
                policies
                    .flat_map(|policy| routes::granted(policy))
                    .filter(is_effective),
            )
            .collect()
    }
}

/// The routes that are deployed or being rolled out, of one app or of all apps.
fn routes_of<'d>(desired: &'d Desired, app: Option<&AppName>) -> Vec<&'d RouteRecord> {
    desired
        .all_routes()
        .filter(|route| app.is_none_or(|app| *app == route.app))
        .collect()
}

/// Returns the resources of a provider with its secrets inserted, and whether it has secrets.
/// Returns `None` if a sealed secret is missing.
pub fn reach_of(record: &ProviderRecord, reveal: Reveal<'_>) -> Option<(Reach, bool)> {
    let app = record.name.app_name();
    let mut values = SecretValues::new();
    let mut record = record.clone();

    // Only an admin can write the secrets of the hosts. An option that consists of such a secret is therefore trusted.
    let is_trusted = |value: &String| {
        let source = value
            .strip_prefix("${")
            .and_then(|rest| rest.strip_suffix('}')?.parse::<SecretSource>().ok());
        source.is_some_and(|source| name_of(&app, &source).is_none())
    };
    let trusted: Vec<_> = record
        .config
        .extract_if(.., |_, value| is_trusted(value))
        .map(|(name, _)| name)
        .collect();

    for source in sources_of(&record) {
        let value = match name_of(&app, &source) {
            Some(name) => reveal(&name)?,
            None => Secret::new(b"secret.invalid".to_vec()).ok()?,
        };
        values.insert(source, value);
    }
    let mut reach = Reach::of(Expanded::new(&record, &values).ok()?.record());

    let is_given = |names: &[&str]| trusted.iter().any(|name| names.contains(&name.as_str()));
    reach.unclear = reach.unclear.filter(|option| !is_given(&[option]));
    reach.uses_cloud_endpoint &= !is_given(&["endpoint"]);
    reach.cloud_identity = reach
        .cloud_identity
        .filter(|_| !is_given(&["accessKeyId", "keyFile", "accessKey"]));

    Some((reach, !values.is_empty()))
}

/// Whether the sender `by` was restricted to a namespace or an app.
fn is_deployer(desired: &Desired, by: &str) -> bool {
    let sender = by
        .trim_start_matches("lattice:")
        .split([' ', ','])
        .next()
        .unwrap_or_default();
    let token = sender
        .strip_prefix("token:")
        .and_then(|name| desired.tokens.get(name));
    sender.starts_with("tool:") || token.is_some_and(|token| token.role != Role::Admin)
}

/// The conditions of deployed apps that break a rule. The default policy applies only to apps that a deployer has deployed.
/// A condition that is also in `before` keeps its start time.
pub fn conditions(desired: &Desired, reveal: Reveal<'_>, before: &[Condition]) -> Vec<Condition> {
    let is_bound =
        |app: &AppName, by: &str| desired.policies.contains_key(app.namespace()) || is_deployer(desired, by);
    let apps = desired
        .apps
        .iter()
        .filter(|(app, record)| is_bound(app, &record.by));
    let mut checks: BTreeMap<_, _> = apps
        .map(|(app, _)| (app.clone(), Check::new(desired, app.namespace())))
        .collect();
    if checks.is_empty() {
        return Vec::new();
    }

    for (name, actor) in &desired.actors {
        if let Some(check) = checks.get_mut(&name.app_name()) {
            check.secrets(&format!("the actor {}", name.name()), sources_of_actor(actor));
            desired
                .links_of(name)
                .iter()
                .for_each(|link| check.link(name.name(), &link.target));
        }
    }

    for (name, provider) in &desired.providers {
        if let Some(check) = checks.get_mut(&name.app_name()) {
            check.provider(provider, reveal);
        }
    }

    // Which of two overlapping routes came first is unknown. Only a shared host name is certain to break a rule.
    let mut by_host = BTreeMap::<_, Vec<_>>::new();
    for route in routes_of(desired, None) {
        by_host.entry(&route.host).or_default().push(route);
    }

    for (host, routes) in &by_host {
        for route in routes {
            let Some(check) = checks.get_mut(&route.app) else {
                continue;
            };

            let is_wider = |other: &&&RouteRecord| {
                other.app.namespace() != route.app.namespace() && other.path.len() <= route.path.len()
            };
            let others = routes.iter().filter(|_| host.is_some()).filter(is_wider);
            check.route(
                route,
                &others.map(|other| RouteScope::of(other)).collect::<Vec<_>>(),
            );
        }
    }

    totals::report_excess(desired, &mut checks);
    let reasons = checks.into_iter().flat_map(|(app, check)| {
        check
            .breaches
            .into_iter()
            .map(move |(_, reason)| (app.clone(), reason))
    });

    let conditions = reasons.map(|(app, reason)| {
        let condition = Condition::in_app(ConditionKind::Policy, app.clone(), app, reason);
        let known = before.iter().find(|known| known.is_same(&condition));
        condition.since(known.map_or_else(seconds_now, |known| known.since))
    });
    conditions.collect()
}
