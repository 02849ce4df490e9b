//! The last steps of both recoveries: resumes automatic HTTPS, and lists the command that restores each lost store.
//!
//! The list comes from the lattice's present state, so a repeated command never advises restoring a store that serves again.

use std::path::Path;
use std::time::{Duration, Instant};

use weft_api::{
    BackupQuery, Certificates, Changed, ConditionKind, ConditionQuery, Conditions, EnableHttps, Members,
    Provider, ProviderQuery, Providers, StoredBackups, ops,
};
use weft_compose::capability::{is_single_host, uses_lattice_servers};

use crate::client::admin::AdminClient;
use crate::failure::Failure;
use crate::output::print_stderr;

/// How long a blob store may take to open on a server that has just got its records.
const LISTING_PATIENCE: Duration = Duration::from_secs(10);
/// Longer than the interval of the checks by which a host finds that a store is missing.
const DETECTION_DELAY: Duration = Duration::from_secs(6);

/// Completes a recovery on the server in `data`, and returns lines about the steps that remain for the operator.
pub(super) fn finish(data: &Path) -> Result<Vec<String>, Failure> {
    let client = AdminClient::new(data)?;
    let mut lines = Vec::from_iter(resume_https(&client)?);

    let members = client.members()?;
    let silent = members
        .members
        .iter()
        .filter(|member| member.role == "host" && member.state == "down");
    lines.extend(silent.map(|host| {
        format!("The host {0} has not returned yet. If it is permanently lost, run `weft lattice evict {0} --lost`.", host.name)
    }));

    let lost = lost_stores(&client, &members)?;
    if !lost.is_empty() {
        lines.push("Restore the data of these stores:".to_owned());
    }

    let patience = Instant::now() + LISTING_PATIENCE;
    lines.extend(
        lost.iter()
            .map(|store| format!("  {}", remedy(&client, store, &members, patience))),
    );
    Ok(lines)
}

/// Lets the lattice order certificates again, which stops whenever its id changes. Returns a remedy if that fails, because the present
/// certificates are served anyway.
fn resume_https(client: &AdminClient) -> Result<Option<String>, Failure> {
    let before: Certificates = client.get_with_retries(&ops::LIST_CERTIFICATES.request())?;
    let Some(directory) = before.directory.filter(|_| before.enabled) else {
        return Ok(None);
    };

    let request = EnableHttps {
        directory,
        redirect_http: before.redirect_http,
    };
    let Err(failure) = client.send::<_, Changed>(&ops::ENABLE_HTTPS.body(&request)) else {
        print_stderr("weft: automatic HTTPS continues");
        return Ok(None);
    };

    Ok(Some(format!(
        "No certificate is renewed until `weft https enable` succeeds, which has failed: {}",
        failure.message
    )))
}

/// The stores within the lattice that do not serve their data.
fn lost_stores(client: &AdminClient, members: &Members) -> Result<Vec<Provider>, Failure> {
    let Providers { mut providers, .. } =
        client.get_with_retries(&ops::LIST_PROVIDERS.query(&ProviderQuery::default()))?;
    providers.retain(|provider| is_single_host(&provider.backend) || is_replicated(provider));
    if providers.is_empty() {
        return Ok(providers);
    }

    std::thread::sleep(DETECTION_DELAY);
    let of_all_hosts = ConditionQuery {
        hosts: true,
        ..Default::default()
    };
    let Conditions { conditions, .. } =
        client.get_with_retries(&ops::LIST_CONDITIONS.query(&of_all_hosts))?;
    let is_running = |host: &String| {
        members
            .members
            .iter()
            .any(|member| member.name == *host && member.state != "down")
    };

    providers.retain(|provider| {
        let is_failing =
            |kind: ConditionKind| kind.is_of_provider() && kind != ConditionKind::ProviderPending;
        let has_condition = conditions
            .iter()
            .any(|found| is_failing(found.kind) && found.object == provider.name);
        let has_place = if is_replicated(provider) {
            members.stores_region.is_some()
        } else {
            provider.host.as_ref().is_none_or(is_running)
        };
        has_condition || !has_place
    });
    Ok(providers)
}

fn is_replicated(provider: &Provider) -> bool {
    provider.capability.is_store() && uses_lattice_servers(&provider.backend, &provider.config)
}

/// The command that brings `store` back, with a comment on its conditions.
fn remedy(client: &AdminClient, store: &Provider, members: &Members, patience: Instant) -> String {
    let name = &store.name;
    let is_fit = |role: &str, state: &str| role == "server" && state == "active";
    let server = members
        .members
        .iter()
        .find(|member| is_fit(&member.role, &member.state));
    let to = format!(" --to {}", server.map_or("HOST", |server| &server.name));
    let former_home = members
        .members
        .iter()
        .find(|member| Some(&member.name) == store.host.as_ref() && member.state == "down");

    let mut notes =
        Vec::from_iter(former_home.map(|home| format!("only if {} is permanently lost", home.name)));
    if is_replicated(store) && members.stores_region.is_none() {
        notes.push("once a region has three servers".to_owned());
    }
    let to = if is_replicated(store) { "" } else { &to };

    let command = match newest_backup(client, store, patience) {
        Ok(Some(Newest { own, later })) => {
            notes.extend(later.map(|later| {
                format!("restore the later backup {later} instead, unless a rehearsal has written it")
            }));
            format!("weft provider restore {name} --backup {own}{to}")
        }
        Err(failure) => {
            notes.push(format!(
                "`weft provider backups {name}` lists the backups, but has failed: {}",
                failure.message
            ));
            format!("weft provider restore {name} --backup BACKUP{to}")
        }
        Ok(None) if store.backend == "memory" => format!("weft provider move {name}{to} --no-copy"),
        Ok(None) => {
            notes.push("no scheduled backup was found".to_owned());
            format!("weft provider restore {name} --from FILE{to}")
        }
    };
    if notes.is_empty() {
        command
    } else {
        format!("{command}  # {}", notes.join("; "))
    }
}

/// The names of a store's newest backups.
struct Newest {
    own: String,
    /// A later backup of a lattice that these records do not know, such as this one after an earlier recovery.
    later: Option<String>,
}

impl Newest {
    fn of(StoredBackups { mut backups, newest }: StoredBackups) -> Option<Self> {
        let own = newest?;
        let later = backups.pop().map(|last| last.name).filter(|last| *last != own);
        Some(Self { own, later })
    }
}

fn newest_backup(
    client: &AdminClient,
    store: &Provider,
    patience: Instant,
) -> Result<Option<Newest>, Failure> {
    if store.backup.is_none() {
        return Ok(None);
    }
    let request = ops::LIST_BACKUPS.query(&BackupQuery {
        provider: store.name.clone(),
    });

    loop {
        match client.send::<_, StoredBackups>(&request) {
            Err(_) if Instant::now() < patience => std::thread::sleep(LISTING_PATIENCE / 20),
            listed => return Ok(Newest::of(listed?)),
        }
    }
}
