//! Builds the model from the YAML tree, and collects all faults.
//!
//! Owns how each key is read; `check` checks parts against each other. A part with a
//! fault is left out of the model, but its name is remembered, so that one mistake is reported once.

mod backend_actor;
mod check;
mod environment;
mod external;
mod regions;

use std::collections::{BTreeMap, BTreeSet, btree_map as map};

use crate::capability::{BACKENDS, Capability, OUTSIDE, OptionValue, backend};
use crate::fault::{Collector, FaultKind, Faults, Spanned, Suggestion};
use crate::limits::Limits;
use crate::link::options::LinkOptions;
use crate::link::{LinkKey, LinkTarget, check_interface, check_link_conflict};
use crate::manifest::keys::{self, ACTOR_LINK, HTTP_LINK, LINK, MANIFEST, PROVIDER_LINK};
use crate::manifest::layers::{self, Layer};
use crate::manifest::{Actor, ComponentRef, HostSelector, Link, Manifest, Provider};
use crate::name::{ActorName, AppName, DEFAULT_NAMESPACE, HostName, ProviderName};
use crate::placement::Placement;
use crate::record::CommandRecord;
use crate::rollout::Strategy;
use crate::scope::AppPattern;
use crate::secret::{SecretSource, Template};
use crate::text::{excerpt, one_of};
use crate::yaml::API_VERSION;
use crate::yaml::reader::Reader;
use crate::yaml::tree::{self, Entry, Node};
use crate::yaml::value::Fields;

/// Parses a manifest. `file_name` identifies it in error messages.
///
/// # Errors
/// All faults, of which up to [`crate::fault::FAULTS_MAX`] are listed.
pub fn parse(file_name: &str, text: &str) -> Result<Manifest, Faults> {
    parse_layers(&[Layer {
        file: file_name,
        text,
    }])
}

/// Parses a manifest from several layers, each of which overrides the earlier layers. Maps are merged key by key, other
/// values are replaced, and null removes a key. The manifest takes its file name from the first layer.
///
/// # Errors
/// All faults, as for [`parse`], each with its own file.
pub fn parse_layers(texts: &[Layer<'_>]) -> Result<Manifest, Faults> {
    read(texts, false)
}

/// Parses the manifest of a revision in the control store. Such a text may omit `protectCallers: false` and `missed: skip`.
///
/// # Errors
/// All faults, as for [`parse`].
pub fn parse_retained(file: &str, text: &str) -> Result<Manifest, Faults> {
    read(&[Layer { file, text }], true)
}

fn read(texts: &[Layer<'_>], is_retained: bool) -> Result<Manifest, Faults> {
    let file_name = texts.first().map_or("", |layer| layer.file);
    let mut reader = Reader {
        faults: Collector::new(file_name.into()),
        namespace: DEFAULT_NAMESPACE.to_owned(),
        app: String::new(),
        actors: BTreeSet::new(),
        providers: BTreeSet::new(),
        capabilities: BTreeMap::new(),
        is_retained,
    };
    let starts = layers::starts(texts);
    let root = layers::tree(texts, &mut reader.faults, &mut Vec::new());
    let root = root.filter(|root| {
        if root.is_too_large() {
            let max = tree::NODES_MAX;
            reader.faults.push(root.span, || FaultKind::TooManyNodes { max });
        }
        !root.is_too_large()
    });
    let manifest = root.and_then(|root| reader.manifest(file_name, &root));
    let read = reader.faults.finish(manifest);
    read.map_err(|faults| layers::located(faults, texts, &starts))
}

impl Reader {
    fn manifest(&mut self, file: &str, root: &Node) -> Option<Manifest> {
        let fields = self.object(root.span, root, &MANIFEST)?;
        if let Some(entry) = fields.get("apiVersion") {
            self.api_version(entry);
        }

        if let Some(name) = fields.get("namespace").and_then(|entry| self.label(&entry.node)) {
            self.namespace = name;
        }
        let name = fields
            .get("name")
            .and_then(|entry| Some(Spanned::new(self.label(&entry.node)?, entry.node.span)));
        // If the name is missing or invalid, the rest is read with a placeholder, to report its faults too.
        self.app = name
            .as_ref()
            .map_or_else(|| "app".to_owned(), |name| name.value.clone());

        let version = fields
            .get("version")
            .and_then(|e| self.line(e, keys::VERSION_LEN_MAX));
        let description = fields
            .get("description")
            .and_then(|e| self.lines(e, keys::DESCRIPTION_LEN_MAX));

        let reserve = fields
            .get("reserve")
            .and_then(|e| self.count(e, &crate::limits::RESERVE))
            .map(narrow);
        let rollout = fields.get("rollout").and_then(|e| Strategy::read(self, e));
        let record = self.parsed_field(&fields, "record");
        if let Some(entry) = fields.get("rollout")
            && rollout.as_ref().is_some_and(|rollout| rollout.rehearse.is_some())
            && record.and_then(crate::recording::RecordPolicy::share).is_none()
        {
            let text = "`rehearse` needs recordings of calls that succeeded: give the app a share, such as `record: 1%`";
            self.faults
                .push(entry.key_span, || FaultKind::Found(text.to_owned()));
        }

        let actors = self.entries(fields.get("actors"));
        let providers = self.entries(fields.get("providers"));
        self.actors = actors.iter().map(|entry| entry.key.clone()).collect();
        self.providers = providers.iter().map(|entry| entry.key.clone()).collect();

        let providers: BTreeMap<_, _> = providers
            .iter()
            .filter_map(|e| Some((e.key.clone(), self.provider(e)?)))
            .collect();
        let actors = actors
            .iter()
            .filter_map(|e| Some((e.key.clone(), self.actor(e)?)))
            .collect();

        self.capabilities = providers
            .iter()
            .map(|(name, provider)| (name.clone(), provider.capability))
            .collect();
        let triggers = self.triggers(&fields);
        self.check_links(&actors, &providers);
        self.check_backups(&providers);
        self.check_backend_actors(&actors, &providers, &triggers);

        Some(Manifest {
            file: file.into(),
            app: Spanned::new(AppName::new(&self.namespace, &self.app).ok()?, name?.span),
            version,
            description,
            reserve,
            protect_callers: fields
                .get("protectCallers")
                .and_then(|e| self.boolean(e))
                .unwrap_or(!self.is_retained),
            record,
            rollout,
            actors,
            providers,
            triggers,
        })
    }

    fn api_version(&mut self, entry: &Entry) {
        if let Some(text) = self.text("apiVersion", &entry.node)
            && text != API_VERSION
        {
            let version = excerpt(text);
            self.faults.push(entry.node.span, || FaultKind::ApiVersion {
                version,
                expected: API_VERSION,
            });
        }
    }

    fn actor(&mut self, entry: &Entry) -> Option<Actor> {
        let name = self.name_of(entry, ActorName::new);
        let fields = self.object(entry.key_span, &entry.node, &keys::ACTOR)?;

        let component = fields.get("component").and_then(|e| self.component(e));
        let build = fields
            .get("build")
            .and_then(|e| self.lines(e, keys::ARGUMENT_LEN_MAX));
        let sources = self
            .items(fields.get("sources"))
            .iter()
            .filter_map(|node| self.source(node))
            .collect();

        let config = self.config(fields.get("config"));
        let env = self.actor_env(fields.get("env"));
        let args = self.args(fields.get("args"));
        let files = self.files(fields.get("files"));
        let preinitialize = fields.get("preinitialize").and_then(|e| self.boolean(e));
        let limits = self.limits(fields.get("limits"));

        let idempotent = self.idempotent(fields.get("idempotent"));
        let links = self.links(fields.get("links"));
        let secrets = self.secrets(fields.get("secrets"));
        let allow_from = self.allow_from(fields.get("allowFrom"));
        let placement = fields.get("placement").and_then(|e| Placement::read(self, e));
        let probe = self.parsed_field(&fields, "probe");

        Some(Actor {
            name: name?,
            component: component?,
            build,
            sources,
            config,
            env,
            args,
            files,
            preinitialize: preinitialize.unwrap_or_default(),
            limits,
            idempotent,
            links,
            secrets,
            allow_from,
            placement,
            probe,
        })
    }

    /// Reads the idempotent functions of an actor, sorted and without duplicates.
    fn idempotent(&mut self, entry: Option<&Entry>) -> Vec<Spanned<String>> {
        let mut functions: Vec<Spanned<String>> = Vec::new();
        for node in self.items(entry) {
            functions.extend(self.function(node));
        }

        functions.sort_by(|a, b| a.value.cmp(&b.value));
        functions.dedup();
        functions
    }

    /// Reads the links of an actor, and reports each link that repeats an earlier link or conflicts with it.
    fn links(&mut self, entry: Option<&Entry>) -> BTreeMap<LinkKey, Link> {
        let mut links: BTreeMap<LinkKey, Link> = BTreeMap::new();
        for entry in self.entries(entry) {
            let Some((key, link)) = self.link(entry) else {
                continue;
            };

            let differing = links.iter().find_map(|(other, of)| {
                check_link_conflict((&key, &link.target.value), (other, &of.target.value)).err()
            });
            if let Some(kind) = differing {
                self.faults.push(entry.key_span, || kind);
            }

            match links.entry(key) {
                map::Entry::Vacant(free) => drop(free.insert(link)),
                // `INTERFACE#default` is the same link as `INTERFACE`.
                map::Entry::Occupied(taken) => {
                    let key = taken.key().to_string();
                    let first = taken.get().interface.span.line;
                    self.faults
                        .push(entry.key_span, || FaultKind::DuplicateKey { key, first });
                }
            }
        }

        links
    }

    fn source(&mut self, node: &Node) -> Option<String> {
        let path = self.text("sources", node)?;
        self.fits("sources", path, keys::COMPONENT_LEN_MAX, node.span)
            .then_some(())?;
        let checked = if path.contains('*') {
            Err("expected a file or a folder, without `*`".to_owned())
        } else {
            Ok(path.to_owned())
        };
        self.checked("sources", node, checked)
    }

    fn allow_from(&mut self, entry: Option<&Entry>) -> Vec<AppPattern> {
        let mut apps = BTreeSet::new();
        for node in self.items(entry) {
            let Some(text) = self.text("allowFrom", node) else {
                continue;
            };
            match AppPattern::read(text, &self.namespace) {
                Ok(pattern) => drop(apps.insert(pattern)),
                Err(error) => self.faults.push(node.span, || FaultKind::AllowFrom(error)),
            }
        }
        apps.into_iter().collect()
    }

    fn component(&mut self, entry: &Entry) -> Option<Spanned<ComponentRef>> {
        let text = self.text("component", &entry.node)?;
        let digest = text.strip_prefix("sha256:");
        let is_hex =
            |hex: &str| hex.len() == 64 && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        let is_path = (1..=keys::COMPONENT_LEN_MAX).contains(&text.len())
            && !text.contains("://")
            && !text.contains(|c: char| c.is_control());
        let is_oci = |text: &str| {
            text.len() <= keys::COMPONENT_LEN_MAX
                && text
                    .strip_prefix("oci://")
                    .is_some_and(|name| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic()))
        };
        let component = match digest {
            Some(hex) if is_hex(hex) => ComponentRef::Digest(text.to_owned()),
            None if is_oci(text) => ComponentRef::Oci(text.to_owned()),
            None if is_path => ComponentRef::Path(text.to_owned()),
            _ => {
                let text = excerpt(text);
                self.faults
                    .push(entry.node.span, || FaultKind::Component { text });
                return None;
            }
        };
        Some(Spanned::new(component, entry.node.span))
    }

    fn config(&mut self, entry: Option<&Entry>) -> BTreeMap<String, String> {
        let mut config = BTreeMap::new();
        for entry in self.entries(entry) {
            let value = self.text(&entry.key, &entry.node);
            if self.fits("the key", &entry.key, keys::CONFIG_KEY_LEN_MAX, entry.key_span)
                && let Some(value) = value
                && self.fits(&entry.key, value, keys::CONFIG_VALUE_LEN_MAX, entry.node.span)
            {
                config.insert(entry.key.clone(), value.to_owned());
            }
        }
        config
    }

    fn secrets(&mut self, entry: Option<&Entry>) -> BTreeMap<String, SecretSource> {
        let mut secrets = BTreeMap::new();
        for entry in self.entries(entry) {
            let source = self.text(&entry.key, &entry.node).map(str::parse::<SecretSource>);
            if !self.fits("the key", &entry.key, keys::CONFIG_KEY_LEN_MAX, entry.key_span) {
                continue;
            }
            match source {
                Some(Ok(source)) => drop(secrets.insert(entry.key.clone(), source)),
                Some(Err(error)) => self
                    .faults
                    .push(entry.node.span, || FaultKind::SecretSource(error.to_string())),
                None => {}
            }
        }
        secrets
    }

    fn limits(&mut self, entry: Option<&Entry>) -> Limits {
        use crate::limits as range;
        let mut limits = Limits::default();
        let Some(entry) = entry else { return limits };
        let Some(fields) = self.object(entry.key_span, &entry.node, &keys::LIMITS) else {
            return limits;
        };

        for entry in fields.all() {
            match entry.key.as_str() {
                "concurrency" => set(
                    &mut limits.concurrency,
                    self.count(entry, &range::CONCURRENCY).map(narrow),
                ),
                "queue" => set(
                    &mut limits.queue_len,
                    self.count(entry, &range::QUEUE_LEN).map(narrow),
                ),
                "queueWait" => set(&mut limits.queue_wait, self.duration(entry, &range::QUEUE_WAIT)),
                "timeout" => set(&mut limits.timeout, self.duration(entry, &range::TIMEOUT)),
                "streamTimeout" => set(
                    &mut limits.stream_timeout,
                    self.duration(entry, &range::STREAM_TIMEOUT),
                ),
                "cpuTime" => set(&mut limits.cpu_time, self.duration(entry, &range::CPU_TIME)),
                "memory" => set(&mut limits.memory_bytes, self.size(entry, &range::MEMORY_BYTES)),
                "requestBody" => set(
                    &mut limits.request_body_bytes,
                    self.size(entry, &range::REQUEST_BODY_BYTES),
                ),
                "log" => set(&mut limits.log_bytes, self.size(entry, &range::LOG_BYTES)),
                "reuse" => set(&mut limits.reuse, self.count(entry, &range::REUSE).map(narrow)),
                "reuseIdle" => set(&mut limits.reuse_idle, self.duration(entry, &range::REUSE_IDLE)),
                "ignoreClientAbort" => limits.ignore_client_abort = self.boolean(entry),
                "instanceConcurrency" => set(
                    &mut limits.instance_concurrency,
                    self.count(entry, &range::INSTANCE_CONCURRENCY).map(narrow),
                ),
                _ => {}
            }
        }

        if let Some(entry) = fields
            .get("instanceConcurrency")
            .filter(|_| limits.instance_concurrency > limits.reuse)
        {
            let text =
                "the value must not exceed `reuse`, the total number of requests that an instance serves: \
                raise `reuse`"
                    .to_owned();
            self.checked::<()>(&entry.key, &entry.node, Err(text));
        }

        limits
    }

    fn link(&mut self, entry: &Entry) -> Option<(LinkKey, Link)> {
        let target = self.target(entry);
        let key = entry.key.parse::<LinkKey>().map_err(FaultKind::from);
        match key.and_then(|key| check_interface(&key.interface).map(|()| key)) {
            Ok(key) => {
                let at = Spanned::new((), entry.key_span);
                let (target, fields) = target?;
                let options = LinkOptions::read(self, &key, &fields);
                Some((
                    key,
                    Link {
                        interface: at,
                        target,
                        options,
                    },
                ))
            }
            Err(kind) => {
                self.faults.push(entry.key_span, || kind);
                None
            }
        }
    }

    fn target<'n>(&mut self, entry: &'n Entry) -> Option<(Spanned<LinkTarget>, Fields<'n>)> {
        let entries = self.entries(Some(entry));
        let kind = |entry: &Entry| match entry.key.as_str() {
            "provider" => Some(&PROVIDER_LINK),
            "actor" => Some(&ACTOR_LINK),
            "allow" => Some(&HTTP_LINK),
            _ => None,
        };
        let kinds: Vec<_> = entries
            .iter()
            .filter_map(|entry| Some((kind(entry)?, entry)))
            .collect();

        if entries.is_empty() && !entry.node.is_empty() {
            return None;
        }

        let [(object, to)] = kinds[..] else {
            for entry in entries.iter().filter(|entry| !LINK.has(&entry.key)) {
                self.unknown_key(entry, LINK.place, LINK.names());
            }
            let found = if kinds.is_empty() {
                "this link has none of them"
            } else {
                "this link has several of them"
            };
            self.faults
                .push(entry.key_span, || FaultKind::LinkTarget { found });
            return None;
        };

        let fields = self.object(entry.key_span, &entry.node, object)?;
        let target = match to.key.as_str() {
            "provider" => LinkTarget::Provider {
                name: self.target_name(to, ProviderName::new)?,
                bucket: fields
                    .get("bucket")
                    .and_then(|e| self.line(e, keys::BUCKET_LEN_MAX)),
                shared: fields
                    .get("shared")
                    .and_then(|e| self.boolean(e))
                    .unwrap_or_default(),
            },
            "actor" => LinkTarget::Actor {
                name: self.target_name(to, ActorName::new)?,
            },
            _ => {
                let patterns = self.items(Some(to)).iter().filter_map(|node| self.allow(node));
                let patterns: BTreeSet<_> = patterns.collect();
                LinkTarget::Http {
                    allow: patterns.into_iter().collect(),
                }
            }
        };
        Some((Spanned::new(target, to.node.span), fields))
    }

    fn provider(&mut self, entry: &Entry) -> Option<Provider> {
        let name = self.name_of(entry, ProviderName::new);
        let fields = self.object(entry.key_span, &entry.node, &keys::PROVIDER)?;

        let capability = match fields.get("capability") {
            Some(named) => self.capability(named)?,
            None => self.capability_of_backend(entry, &fields.get("backend")?.node)?,
        };
        let chosen = fields.get("backend")?;
        let text = self.text("backend", &chosen.node)?;
        let Some(backend) = backend(capability, text) else {
            self.unknown_backend(capability, text, &chosen.node);
            return None;
        };

        let mut config = self.backend_config(backend, fields.get("config"));
        config.extend(self.standbys(backend, &fields));
        config.extend(self.backend_actor(backend, &chosen.node, &fields));
        let has_backups = crate::capability::has_backups(capability, text, &config);

        let (command, home) = if backend.is_single_host {
            (None, self.home(&fields))
        } else {
            (self.command(text, &fields), None)
        };

        Some(Provider {
            name: name?,
            capability,
            backend: Spanned::new(text.to_owned(), chosen.node.span),
            config,
            allow_from: self.allow_from(fields.get("allowFrom")),
            command,
            home: home.unwrap_or_default(),
            migrations: fields.get("migrations").and_then(|e| self.migrations(text, e)),
            region: fields.get("region").and_then(|e| self.region(backend, e)),
            backup: fields.get("backup").and_then(|e| self.backup(has_backups, e)),
            exports: self.exports(capability, entry, &fields),
            project: self.provider_project(&fields),
        })
    }

    /// Returns the capability of a provider that names none, if its backend has only one.
    fn capability_of_backend(&mut self, provider: &Entry, node: &Node) -> Option<Capability> {
        let text = self.text("backend", node)?;
        let backends = BACKENDS.iter().filter(|backend| backend.name == text);
        let capabilities = Vec::from_iter(backends.map(|backend| backend.capability));

        match capabilities[..] {
            [only] => return Some(only),
            [] => self.faults.push(node.span, || {
                let known = BTreeSet::from_iter(BACKENDS.iter().map(|backend| backend.name));
                FaultKind::Found(format!(
                    "there is no backend `{}`: expected {}{}",
                    excerpt(text),
                    one_of(known.iter().copied()),
                    Suggestion::of(text, known.iter().copied())
                ))
            }),
            _ => self.faults.push(provider.key_span, || {
                let names = Vec::from_iter(capabilities.iter().map(Capability::to_string));
                FaultKind::Found(format!(
                    "a provider with the backend `{text}` needs a `capability`: expected {}",
                    one_of(names.iter().map(String::as_str))
                ))
            }),
        }
        None
    }

    /// Reports that `capability` has no backend named `text`, and lists the backends that exist.
    fn unknown_backend(&mut self, capability: Capability, text: &str, node: &Node) {
        if text == crate::capability::ACTOR {
            let reason = format!(
                "an actor can be the backend of key-value and sql, but not of {capability}, because it runs no code between calls: \
                 use the backend `outside`"
            );
            return self.faults.push(node.span, || FaultKind::Found(reason));
        }

        let known = || {
            BACKENDS
                .iter()
                .filter(|b| b.capability == capability)
                .map(|b| b.name)
        };

        self.faults.push(node.span, || FaultKind::UnknownBackend {
            capability: capability.to_string(),
            backend: excerpt(text),
            expected: one_of(known()),
            near: Suggestion::of(text, known()),
        });
    }

    /// Reads the `config` of a provider, whose keys must be options of `backend`.
    fn backend_config(
        &mut self,
        backend: &'static crate::capability::Backend,
        entry: Option<&Entry>,
    ) -> BTreeMap<String, String> {
        let mut config = BTreeMap::new();
        for entry in self.entries(entry) {
            let Some(option) = backend.options.iter().find(|option| option.name == entry.key) else {
                let names = backend.options.iter().map(|option| option.name);
                self.unknown_key(entry, "the config of this backend", names);
                continue;
            };

            let value = match option.value {
                OptionValue::Number { min, max } => {
                    self.count(entry, &(min..=max)).map(|number| number.to_string())
                }
                OptionValue::Text => self.template(option.name, &entry.node),
            };
            config.extend(value.map(|value| (entry.key.clone(), value)));
        }

        config
    }

    fn migrations(&mut self, backend: &str, entry: &Entry) -> Option<Spanned<String>> {
        let folder = Spanned::new(self.line(entry, keys::COMPONENT_LEN_MAX)?, entry.node.span);
        let checked = match backend {
            "sqlite" | "postgres" => Ok(folder),
            _ => Err("only the backends `sqlite` and `postgres` run migrations: remove this key".to_owned()),
        };
        self.checked("migrations", &entry.node, checked)
    }

    /// Reads which host stores the data of a new provider.
    fn home(&mut self, fields: &Fields<'_>) -> Option<HostSelector> {
        if let Some(entry) = fields.get("command").or_else(|| fields.get("env")) {
            self.no_process(entry);
            return None;
        }
        self.host_selector(fields)
    }

    fn no_process(&mut self, entry: &Entry) {
        self.faults.push(entry.key_span, || FaultKind::Command {
            reason: "only providers with the backend `outside` run as a separate process and accept `command` and \
                `env`: remove this key",
        });
    }

    /// Reads `host` or `hostLabels`.
    fn host_selector(&mut self, fields: &Fields<'_>) -> Option<HostSelector> {
        let host = fields.get("host");
        let labels = fields.get("hostLabels");
        if let (Some(_), Some(labels)) = (host, labels) {
            self.faults.push(labels.key_span, || FaultKind::Command {
                reason: "`host` and `hostLabels` exclude each other: remove one of them",
            });
            return None;
        }
        let labels = self.host_labels(labels);
        let host = match host {
            None => None,
            Some(entry) => match self.text("host", &entry.node)?.parse::<HostName>() {
                Ok(host) => Some(host),
                Err(error) => {
                    self.faults
                        .push(entry.node.span, || FaultKind::Name(error, Suggestion::default()));
                    return None;
                }
            },
        };
        Some(HostSelector { host, labels })
    }

    /// Reads the process of a provider with the backend `outside`.
    fn command(&mut self, backend: &str, fields: &Fields<'_>) -> Option<CommandRecord> {
        let given = ["command", "env", "host", "hostLabels"].map(|key| fields.get(key));
        let first = given.into_iter().flatten().next()?;
        let [command, env, host, labels] = given;

        if backend != OUTSIDE && command.is_none() && env.is_none() {
            self.faults.push(first.key_span, || FaultKind::Command {
                reason: "this provider can't be assigned to a host, because every host connects to its backend \
                    directly: remove `host` and `hostLabels`",
            });
            return None;
        }

        let (Some(command), true) = (command, host.is_some() || labels.is_some()) else {
            self.faults.push(first.key_span, || FaultKind::Command {
                reason: "`command` requires `host` or `hostLabels`, and `env`, `host` and `hostLabels` require \
                    `command`: add the missing key, or remove all of these keys",
            });
            return None;
        };

        if backend != OUTSIDE {
            self.no_process(first);
            return None;
        }

        let HostSelector {
            host,
            labels: host_labels,
        } = self.host_selector(fields)?;

        let mut args = Vec::new();
        for node in self.items(Some(command)) {
            let text = self.text("command", node)?;
            if self.fits("command", text, keys::ARGUMENT_LEN_MAX, node.span) {
                args.push(text.to_owned());
            }
        }

        let is_file =
            |name: &String| !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\0']);
        if !args.first().is_some_and(is_file) || args.len() > keys::ARGUMENTS_MAX {
            self.faults.push(command.node.span, || FaultKind::Command {
                reason: "`command` must be a list of at most 64 strings: first the name of a program in the host's \
                    `--allow-commands` folder (without a slash), then the program's arguments",
            });
            return None;
        }

        let env = self.env(env);
        Some(CommandRecord {
            args,
            env,
            host,
            host_labels,
        })
    }

    /// Reads the environment of a process, whose values may refer to secrets.
    fn env(&mut self, entry: Option<&Entry>) -> BTreeMap<String, String> {
        let mut env = BTreeMap::new();
        for entry in self.entries(entry) {
            if !self.fits("the key", &entry.key, keys::CONFIG_KEY_LEN_MAX, entry.key_span) {
                continue;
            }
            if !is_variable(&entry.key) {
                self.faults.push(entry.key_span, || FaultKind::EnvName {
                    text: excerpt(&entry.key),
                });
            }
            if let Some(value) = self.template(&entry.key, &entry.node)
                && self.fits(&entry.key, &value, keys::CONFIG_VALUE_LEN_MAX, entry.node.span)
            {
                env.insert(entry.key.clone(), value);
            }
        }
        env
    }

    /// Checks the secret references in a string, and returns the string unexpanded.
    fn template(&mut self, what: &str, node: &Node) -> Option<String> {
        let text = self.text(what, node)?;
        match text.parse::<Template>() {
            Ok(_) => Some(text.to_owned()),
            Err(error) => {
                self.faults
                    .push(node.span, || FaultKind::SecretSource(error.to_string()));
                None
            }
        }
    }

    fn capability(&mut self, entry: &Entry) -> Option<Capability> {
        let text = self.text("capability", &entry.node)?;
        let capability = text.parse().ok();
        if capability.is_none() {
            let names = || Capability::NAMES.iter().copied();
            self.faults
                .push(entry.node.span, || FaultKind::UnknownCapability {
                    capability: excerpt(text),
                    expected: one_of(names()),
                    near: Suggestion::of(text, names()),
                });
        }
        capability
    }
}

/// Whether a manifest may set this environment variable. Variables that the host sets or that load code are forbidden.
fn is_variable(name: &str) -> bool {
    let refused = ["WEFT_", "LD_", "DYLD_"];
    name.starts_with(|c: char| c.is_ascii_uppercase() || c == '_')
        && name
            .bytes()
            .all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'_')
        && name != "PATH"
        && !refused.iter().any(|start| name.starts_with(start))
}

/// Narrows a count whose range was checked.
fn narrow(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn set<T>(to: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *to = value;
    }
}
