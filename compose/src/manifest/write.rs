//! Writes the canonical text of a manifest.

use Yaml::{List, Map, Raw, Text};

use crate::capability::{self, OptionValue};
use crate::fault::Spanned;
use crate::limits::Limits;
use crate::link::LinkTarget;
use crate::manifest::{Actor, Manifest, Provider};
use crate::name::{AppName, DEFAULT_NAMESPACE};
use crate::record::CommandRecord;
use crate::trigger::TriggerKind;
use crate::yaml::API_VERSION;
use crate::yaml::write::{Keys, Yaml, short, texts, write};

pub(super) fn yaml(manifest: &Manifest) -> String {
    let mut out = String::new();
    write(&tree(manifest), 0, &mut out);
    out
}

/// The keys of a manifest, without those that have their default values.
pub(super) fn tree(manifest: &Manifest) -> Yaml {
    let Manifest {
        file: _,
        app,
        version,
        description,
        reserve,
        protect_callers,
        record,
        rollout,
        actors,
        providers,
        triggers,
    } = manifest;
    let app = &app.value;

    let mut keys = Keys::default();
    keys.put("apiVersion", Raw(API_VERSION.to_owned()));
    if app.namespace() != DEFAULT_NAMESPACE {
        keys.text("namespace", app.namespace());
    }
    keys.text("name", app.app());
    for (key, value) in [("version", version), ("description", description)] {
        if let Some(value) = value {
            keys.text(key, value);
        }
    }

    if let Some(places) = reserve {
        keys.put("reserve", Raw(places.to_string()));
    }
    keys.plain("protectCallers", protect_callers);
    if let Some(record) = record {
        keys.text("record", &record.to_string());
    }
    if let Some(rollout) = rollout {
        keys.put("rollout", Map(rollout.write().0));
    }

    keys.map(
        "actors",
        actors
            .iter()
            .map(|(name, actor)| (name.clone(), of_actor(app, actor))),
    );
    keys.map(
        "providers",
        providers
            .iter()
            .map(|(name, provider)| (name.clone(), of_provider(provider))),
    );

    for kind in TriggerKind::ALL {
        let of_kind = triggers
            .iter()
            .filter(|declared| declared.trigger.kind() == *kind);
        keys.list(
            kind.list(),
            of_kind.map(|declared| Map(declared.trigger.write().0)),
        );
    }

    Map(keys.0)
}

fn of_actor(app: &AppName, actor: &Actor) -> Yaml {
    let Actor {
        name: _,
        component,
        build,
        sources,
        config,
        env,
        args,
        files,
        preinitialize,
        limits,
        idempotent,
        links,
        secrets,
        allow_from,
        placement,
        probe,
    } = actor;

    let mut keys = Keys::default();
    keys.text("component", &component.value.to_string());
    if let Some(command) = build {
        keys.text("build", command);
    }
    keys.list("sources", sources.iter().cloned().map(Text));

    keys.map("config", texts(config));
    keys.map("env", texts(env));
    keys.list("args", args.iter().cloned().map(Text));
    keys.list("files", files.iter().map(|mount| Text(mount.value.to_string())));
    keys.flag("preinitialize", *preinitialize);
    keys.map("limits", of_limits(limits));

    keys.list(
        "idempotent",
        idempotent.iter().map(|Spanned { value, .. }| Text(value.clone())),
    );
    keys.map(
        "links",
        links
            .iter()
            .map(|(interface, link)| (interface.to_string(), of_link(app, link))),
    );
    keys.map(
        "secrets",
        secrets
            .iter()
            .map(|(key, source)| (key.clone(), Text(source.to_string()))),
    );

    keys.list("allowFrom", allow_from.iter().map(|app| Text(app.to_string())));
    if let Some(placement) = placement {
        keys.put("placement", Map(placement.write().0));
    }
    if let Some(probe) = probe {
        keys.text("probe", &probe.to_string());
    }

    Map(keys.0)
}

/// The limits that differ from their defaults.
fn of_limits(limits: &Limits) -> Vec<(String, Yaml)> {
    let defaults = Limits::default().texts();
    let changed = limits.texts().into_iter().zip(defaults);
    let changed = changed.filter(|(own, default)| own != default);
    changed
        .map(|((key, value), _)| (key.to_owned(), Raw(value)))
        .collect()
}

fn of_link(app: &AppName, link: &super::Link) -> Yaml {
    let mut keys = Keys::default();
    match &link.target.value {
        LinkTarget::Provider { name, bucket, shared } => {
            keys.text(
                "provider",
                &short(app, name.app_name(), name.name(), name.as_str()),
            );
            if let Some(bucket) = bucket {
                keys.text("bucket", bucket);
            }
            if *shared {
                keys.put("shared", Raw("true".to_owned()));
            }
        }
        LinkTarget::Actor { name } => {
            keys.text("actor", &short(app, name.app_name(), name.name(), name.as_str()))
        }
        LinkTarget::Http { allow } => {
            keys.put("allow", List(allow.iter().map(|a| Text(a.to_string())).collect()))
        }
        LinkTarget::Removed => {}
    }
    link.options.write(&mut keys);
    Map(keys.0)
}

fn of_provider(provider: &Provider) -> Yaml {
    let Provider {
        name: _,
        capability,
        backend,
        config,
        allow_from,
        command,
        home,
        migrations,
        region,
        backup,
        exports,
        project,
    } = provider;

    let mut keys = Keys::default();
    keys.text("capability", &capability.to_string());
    keys.text("backend", &backend.value);

    let wit = project.wit.as_ref().map(|wit| &wit.value);
    for (key, value) in [
        ("wit", wit),
        ("world", project.world.as_ref()),
        ("build", project.build.as_ref()),
    ] {
        if let Some(value) = value {
            keys.text(key, value);
        }
    }
    keys.list("sources", project.sources.iter().cloned().map(Text));

    // The key is required even for a provider that only calls actors.
    if *capability == capability::Capability::Custom && wit.is_none() {
        let interfaces = exports
            .interfaces()
            .map(|(name, functions)| (name.clone(), Map(texts(functions))));
        keys.put("exports", Map(interfaces.collect()));
    }

    if let Some(folder) = migrations {
        keys.text("migrations", &folder.value);
    }
    if let Some(region) = region {
        keys.text("region", region);
    }

    if let Some(actor) = config.get(capability::ACTOR) {
        keys.text("actor", actor);
    }

    keys.map(
        "standbys",
        capability::standbys(config).map(|(region, url)| (region.to_owned(), Text(url.to_owned()))),
    );
    let config = config
        .iter()
        .filter(|(key, _)| !key.starts_with(capability::STANDBY_PREFIX) && *key != capability::ACTOR);

    if let Some(backup) = backup {
        let mut policy = Keys::default();
        policy.text("every", &backup.value.every);
        policy.text("to", backup.value.to.name());
        policy.plain("keep", backup.value.keep);
        keys.map("backup", policy.0);
    }

    let options = capability::backend(*capability, &backend.value).map_or(&[][..], |backend| backend.options);
    let is_number = |key: &str| {
        let option = options.iter().find(|option| option.name == key);
        option.is_some_and(|option| matches!(option.value, OptionValue::Number { .. }))
    };
    keys.map(
        "config",
        config.map(|(key, value)| {
            let value = value.clone();
            (key.clone(), if is_number(key) { Raw(value) } else { Text(value) })
        }),
    );

    keys.list("allowFrom", allow_from.iter().map(|app| Text(app.to_string())));
    if let Some(CommandRecord {
        args,
        env,
        host,
        host_labels,
    }) = command
    {
        keys.list("command", args.iter().cloned().map(Text));
        keys.map("env", texts(env));
        keys.host(host.as_ref(), host_labels);
    }
    keys.host(home.host.as_ref(), &home.labels);

    Map(keys.0)
}
