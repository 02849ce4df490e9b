//! Which host has the data of a provider whose backend stores it on one host: its home.
//!
//! Owns how a home is chosen and found, and which homes have made the files of their providers. A host without files
//! that it had made must not replace them by empty ones, so the control store knows them. It must not know what a
//! backend does.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;
use weft_compose::capability::{has_files, is_single_host};
use weft_compose::encoding::{VERSION, decode, encode};
use weft_compose::manifest::HostSelector;
use weft_compose::placement::has_labels;
use weft_compose::record::{HomeRecord, ProviderRecord};
use weft_compose::{HostName, MigrationRecord, ProviderName, key};
use weft_control::Store;
use weft_lattice::control::{ControlStore as _, Expected, Transaction};
use weft_runtime::provider::data_path;

use super::details::KNOWS_HOMES;
use super::{Member, Mesh};
use crate::desired::Desired;

/// How often the leader looks for files that hosts have made.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// The most providers that a host reports at once, since hosts send each other their details all the time. The others
/// follow once these are recorded.
const REPORTED_MAX: usize = 20;

/// The record that `host` has the data of a provider.
pub(crate) fn home_record(provider: &ProviderName, host: &HostName) -> HomeRecord {
    HomeRecord {
        v: VERSION,
        provider: provider.clone(),
        host: host.clone(),
    }
}

/// Chooses and finds the hosts that have the data of providers.
#[derive(Clone, Copy)]
pub struct Homes<'a> {
    pub(super) mesh: &'a Mesh,
}

impl Homes<'_> {
    /// The host with the data of a provider whose record names `host`. `None` while it is unknown.
    pub(crate) fn home_of(self, host: Option<&HostName>) -> Option<HostName> {
        host.cloned().or_else(|| self.first_controller()?.parse().ok())
    }

    /// Whether this host has the data of a provider. `None` while a controller does not know: it must not make new files
    /// then.
    pub(crate) fn is_home(self, record: &ProviderRecord) -> Option<bool> {
        match self.home_of(record.host.as_ref()) {
            Some(home) => Some(home == self.mesh.name),
            None => self.mesh.controllers().store().is_none().then_some(false),
        }
    }

    /// The host with the data of providers whose record names none: the first controller. With a single controller of
    /// Weft 0.1.0, that is the controller.
    pub(super) fn first_controller(self) -> Option<String> {
        let own = self
            .mesh
            .controllers()
            .store()
            .map(|store| store.status().borrow().home.clone());
        if let Some(own) = own {
            // A controller without a store is the first one, or will learn it.
            return Some(own).filter(|home| !home.is_empty());
        }
        let members = self.mesh.members();
        let mut controllers = members.iter().filter(|member| member.host.controller);
        let told = controllers.clone().find_map(|member| member.details.home.clone());
        told.or_else(|| controllers.next().map(|member| member.host.name.clone()))
    }

    /// Chooses the host for the data of a new provider: the one that is named, the one that had its data `before`, or else
    /// a suitable one that is there. Of several, it is the one with the fewest `others`.
    ///
    /// # Errors
    /// If there is none; the text says why.
    pub(crate) fn choose_home(
        self,
        wanted: &HostSelector,
        before: Option<&HostName>,
        others: &BTreeMap<HostName, usize>,
    ) -> Result<HostName, String> {
        let members = self.mesh.members();
        let is_there = |member: &&Member| member.is_there();
        let chosen = match (&wanted.host, before) {
            (Some(host), _) if self.is_there(host) => host.clone(),
            (Some(host), _) => return Err(self.not_there(host)),
            (None, Some(before)) => before.clone(),
            (None, None) if wanted.labels.is_empty() => {
                let first = self.home_of(None).filter(|first| self.is_there(first));
                first.unwrap_or_else(|| self.mesh.name.clone())
            }
            (None, None) => {
                let suitable = members.iter().filter(is_there).filter_map(|member| {
                    let name = member.host.name.parse::<HostName>().ok()?;
                    has_labels(&member.details.labels, &wanted.labels)
                        .then(|| (others.get(&name).copied().unwrap_or_default(), name))
                });
                let (_, name) = suitable.min().ok_or(
                    "no host has all of these labels: `weft get hosts --output json` shows what each has",
                )?;
                name
            }
        };
        self.check_home_is_known(&chosen)?;
        Ok(chosen)
    }

    /// Whether a host is there.
    pub(crate) fn is_there(self, host: &HostName) -> bool {
        let members = self.mesh.members();
        let mut there = members.iter().filter(|member| member.is_there());
        *host == self.mesh.name || there.any(|member| member.host.name == host.as_str())
    }

    /// Says that a host is not there, and which ones are.
    pub(crate) fn not_there(self, host: &HostName) -> String {
        let members = self.mesh.members();
        let names: BTreeSet<&str> = members.iter().map(|member| member.host.name.as_str()).collect();
        let names: Vec<&str> = names.into_iter().collect();
        format!("no host `{host}` is there; there are {}", names.join(", "))
    }

    /// Checks that all hosts look for data on `host`.
    ///
    /// # Errors
    /// If not; the text says why.
    pub(crate) fn check_home_is_known(self, host: &HostName) -> Result<(), String> {
        match self.mesh.controllers().older_host(KNOWS_HOMES) {
            Some(old) if self.home_of(None).as_ref() != Some(host) => Err(format!(
                "{old} runs a version that looks for such data on the controller only: update it first"
            )),
            _ => Ok(()),
        }
    }

    /// The hosts with data of providers, each with the number of these.
    pub(crate) fn counts(self, desired: &Desired) -> BTreeMap<HostName, usize> {
        let mut homes = BTreeMap::new();
        let stored = desired
            .providers
            .values()
            .filter(|record| is_single_host(&record.backend));
        for home in stored.filter_map(|record| self.home_of(record.host.as_ref())) {
            *homes.entry(home).or_default() += 1;
        }
        homes
    }

    /// Providers whose data is on a host that is not there, with that host and since when, in seconds since 1970. Empty
    /// while this host can't know.
    pub(crate) fn unreachable_homes(self, desired: &Desired) -> BTreeMap<(ProviderName, HostName), u64> {
        let there = self.names_of_members();
        let absent = there.iter().flat_map(|there| {
            let stored = desired
                .providers
                .values()
                .filter(|record| is_single_host(&record.backend));
            stored.filter_map(|record| {
                let home = self.home_of(record.host.as_ref())?;
                (!there.contains(home.as_str())).then(|| (record.name.clone(), home))
            })
        });
        self.mesh.faults.unreachable_homes.update(absent)
    }

    /// The names of the hosts that are there; `None` while this host can't know.
    pub(super) fn names_of_members(self) -> Option<BTreeSet<String>> {
        let joined = self.mesh.joined.load_full()?;
        let knows = joined.is_connected() && joined.since.elapsed() >= super::SETTLED_AFTER;
        knows.then(|| {
            let members = self.mesh.members();
            let there = members.iter().filter(|member| member.is_there());
            there.map(|member| member.host.name.clone()).collect()
        })
    }

    /// Providers whose files this host has, below `folder`, without the control store knowing.
    pub(super) fn unrecorded_files(self, desired: &Desired, folder: &Path) -> Vec<String> {
        let unrecorded = desired
            .providers
            .values()
            .filter(|record| !record.has_files && has_files(&record.backend));
        unrecorded
            .filter(|record| {
                self.is_home(record) == Some(true)
                    && data_path(record, folder).is_some_and(|path| path.exists())
            })
            .map(|record| record.name.to_string())
            .take(REPORTED_MAX)
            .collect()
    }

    /// As the leader, records the files that hosts report. Never returns.
    pub(super) async fn record_files(self, store: &Store) {
        loop {
            sleep(RECORD_INTERVAL).await;
            if !self.mesh.controllers().leads() {
                continue;
            }
            for member in self.mesh.members().iter() {
                let Ok(host) = member.host.name.parse::<HostName>() else {
                    continue;
                };
                for name in &member.details.unrecorded_files {
                    if let Err(error) = self.record_file(store, &host, name).await {
                        // It is reported until it is recorded.
                        tracing::debug!(
                            provider = name,
                            error,
                            "failed to record that a provider has files"
                        );
                    }
                }
            }
        }
    }

    async fn record_file(self, store: &Store, host: &HostName, name: &str) -> Result<(), String> {
        let text = |error: &dyn std::error::Error| error.to_string();
        let name: ProviderName = name.parse().map_err(|error| text(&error))?;
        let (provider_key, migration_key) = (key::provider(&name), key::migration(&name));
        let Some(entry) = store.get(&provider_key).await.map_err(|error| text(&error))? else {
            return Ok(());
        };
        let record: ProviderRecord = decode(&provider_key, &entry.value).map_err(|error| text(&error))?;
        if record.has_files || self.home_of(record.host.as_ref()).as_ref() != Some(host) {
            return Ok(());
        }
        let migration = store.get(&migration_key).await.map_err(|error| text(&error))?;
        let expected = match &migration {
            Some(migration) => {
                let decoded = decode::<MigrationRecord>(&migration_key, &migration.value);
                if decoded.map_err(|error| text(&error))?.is_active() {
                    // It compares the provider's record with the one that it began with.
                    return Ok(());
                }
                Expected::Modified(migration.modified)
            }
            None => Expected::Absent,
        };
        let record = ProviderRecord {
            host: Some(host.clone()),
            has_files: true,
            ..record
        };
        let write = Transaction::by("weft")
            .expect(&provider_key, Expected::Modified(entry.modified))
            .expect(&migration_key, expected)
            .put(&provider_key, encode(&record))
            .put(key::home(&name), encode(&home_record(&name, host)));
        store.commit(write).await.map_err(|error| text(&error))?;
        Ok(())
    }
}
