//! Enforces the disk limits of namespaces on this host, and on the NATS servers of the lattice.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use walkdir::WalkDir;
use weft_compose::policy::Limit;
use weft_control_plane::progress::Progress;
use weft_os::clock::seconds_now;
use weft_providers::data_path;
use weft_providers::lattice_store::{LatticeServers, LatticeStore};

/// Measures the stores of each namespace that has a limit, and marks them as full or not. `folder` contains the stores.
pub(super) async fn enforce(progress: &Progress, folder: &Path, servers: Option<&Arc<LatticeServers>>) {
    let desired = &progress.desired;
    let mut full = Vec::new();
    for (namespace, policy) in &desired.policies {
        let Some(limit) = policy.limits.get(&Limit::Disk) else {
            continue;
        };

        // The files of deleted apps count too, because deploying and deleting apps would otherwise fill the disk.
        let files = folder.join(namespace);
        if tokio::task::spawn_blocking(move || size_of(files))
            .await
            .is_ok_and(|size| size >= *limit)
        {
            full.push(namespace.as_str());
        }
    }

    for (name, guard) in &*progress.guards {
        let has_files = desired
            .providers
            .get(name)
            .and_then(|record| data_path(record, folder))
            .is_some_and(|path| path.exists());
        let is_full_on_servers = || {
            let limit = desired.policies.get(name.namespace())?.limits.get(&Limit::Disk)?;
            let servers = LatticeStore::of(desired.providers.get(name)?, servers)
                .filter(LatticeStore::stores_data)?
                .servers;
            Some(servers.survey()?.bytes(&servers.prefix_of(name.namespace())) >= *limit)
        };

        let is_full = has_files && full.contains(&name.namespace()) || is_full_on_servers() == Some(true);
        guard
            .health
            .set_full_since(is_full.then(|| guard.health.full_since().unwrap_or_else(seconds_now)));
    }
}

fn size_of(folder: PathBuf) -> u64 {
    use walkdir::os::unix::MetadataExt as _;
    let files = WalkDir::new(folder)
        .into_iter()
        .filter_map(|entry| entry.ok()?.metadata().ok());
    files.map(|file| file.blocks().saturating_mul(512)).sum()
}
