//! Chooses and finds the *home* of a provider: the host that stores the data of an embedded backend.
//!
//! A home is chosen at deploy time and stored in the provider's record. After the home has created the provider's
//! files, it reports them and their identity in its heartbeat, and the leader records both (`leader/stores.rs`). A host that
//! later loses the files, or gets older ones back, can then tell. This module must not know what a backend does.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use weft_compose::capability::{has_files, is_single_host};
use weft_compose::encoding::VERSION;
use weft_compose::manifest::HostSelector;
use weft_compose::placement::{TEMPORARY_LABEL, has_labels, region_of};
use weft_compose::record::{HomeRecord, ProviderRecord};
use weft_compose::{HostName, ProviderName};
use weft_providers::{data_path, has_data};

use super::details::UnrecordedStore;
use super::{LatticeView, Member};
use crate::desired::Desired;
use crate::progress::Progress;

/// The maximum number of providers that a host reports at once, because hosts exchange their details constantly.
/// Further providers are reported after these are recorded.
const REPORTED_MAX: usize = 20;

/// Why a host cannot be the home of a store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HomeError {
    /// The host is not in the lattice. The message names the hosts that are.
    #[error("{0}")]
    Unknown(String),
    /// No host matches the selector.
    #[error("no host has all of these labels: `weft get hosts --output json` shows the labels of each host")]
    NoMatch,
    /// The host lacks the labels that this text names.
    #[error(
        "{0}: choose another host, or change `hostLabels` in the manifest; in an emergency, a restore or a \
         move with --no-copy accepts any host with --force"
    )]
    MissingLabels(String),
    /// The host is drained.
    #[error(
        "host `{0}` is drained and may stop at any time: choose another host, or run `weft uncordon {0}` if it stays"
    )]
    Drained(HostName),
}

/// The record that `host` has the data of a provider.
pub fn home_record(provider: &ProviderName, host: &HostName) -> HomeRecord {
    HomeRecord {
        v: VERSION,
        provider: provider.clone(),
        host: host.clone(),
    }
}

/// Refuses new data on a drained host, because its operator has been told that the host can be stopped.
fn check_not_drained(host: &HostName, desired: &Desired) -> Result<(), HomeError> {
    if desired.cordons.get(host).is_some_and(|cordon| cordon.drain) {
        return Err(HomeError::Drained(host.clone()));
    }
    Ok(())
}

/// Chooses and finds the hosts that have the data of providers.
#[derive(Clone, Copy)]
pub struct Homes<'a> {
    pub(super) mesh: &'a (dyn LatticeView + 'static),
}

impl Homes<'_> {
    /// The host with the data of a provider whose record names `host`. `None` while it is unknown.
    pub fn home_of(self, host: Option<&HostName>) -> Option<HostName> {
        host.cloned().or_else(|| self.first_controller()?.parse().ok())
    }

    /// Whether this host is the provider's home. Returns `None` on a controller that does not know yet, which must not
    /// create new files in the meantime.
    pub fn is_home(self, record: &ProviderRecord) -> Option<bool> {
        match self.home_of(record.host.as_ref()) {
            Some(home) => Some(home == *self.mesh.name()),
            None => self.mesh.controller_status().is_none().then_some(false),
        }
    }

    /// The first controller, which is the home of providers whose record names no host. The records of Weft 0.1 name none.
    pub fn first_controller(self) -> Option<String> {
        let own = self.mesh.controller_status().map(|status| status.home);
        if let Some(own) = own {
            // A controller without a store does not know yet. It either becomes the first controller or learns the name
            // when it joins.
            return Some(own).filter(|home| !home.is_empty());
        }
        let members = self.mesh.members();
        let mut controllers = members.iter().filter(|member| member.host.controller);
        let told = controllers.clone().find_map(|member| member.details.home.clone());
        told.or_else(|| controllers.next().map(|member| member.host.name.clone()))
    }

    /// Chooses the home of a new provider: the named host, or else the previous home `before`, or else a running host.
    /// That host is in a region where as many `users` as possible may run. Without labels, the first controller is preferred.
    /// Otherwise, the host with the fewest providers in `others` is chosen. A cordoned host is the last choice of its region,
    /// and a temporary host is the last choice of all.
    ///
    /// # Errors
    /// Returns a message if no host is suitable.
    pub fn choose_home(
        self,
        wanted: &HostSelector,
        before: Option<&HostName>,
        others: &BTreeMap<HostName, usize>,
        users: &[BTreeSet<String>],
        desired: &Desired,
    ) -> Result<HostName, HomeError> {
        let members = self.mesh.members();
        let is_available = |member: &&Member| member.is_available();
        let default = self
            .home_of(None)
            .filter(|first| self.is_available(first))
            .unwrap_or_else(|| self.mesh.name().clone());

        let far_users = |member: &Member| {
            users
                .iter()
                .filter(|regions| !regions.contains(region_of(&member.details.labels)))
                .count()
        };
        let nearest = members
            .iter()
            .filter(is_available)
            .min_by_key(|member| (far_users(member), member.host.name != default.as_str()));
        let is_default_near =
            users.is_empty() || nearest.is_none_or(|member| member.host.name == default.as_str());

        let chosen = match (&wanted.host, before) {
            (Some(host), _) if self.is_available(host) => host.clone(),
            (Some(host), _) => return Err(HomeError::Unknown(self.unknown_host_message(host))),
            (None, Some(before)) => before.clone(),
            (None, None)
                if wanted.labels.is_empty() && is_default_near && !desired.cordons.contains_key(&default) =>
            {
                default
            }
            (None, None) => {
                let suitable = members.iter().filter(is_available).filter_map(|member| {
                    let name = member.host.name.parse::<HostName>().ok()?;
                    has_labels(&member.details.labels, &wanted.labels).then(|| {
                        (
                            member.details.labels.contains_key(TEMPORARY_LABEL),
                            far_users(member),
                            desired.cordons.get(&name).map(|cordon| cordon.drain),
                            others.get(&name).copied().unwrap_or_default(),
                            name,
                        )
                    })
                });
                let (.., name) = suitable.min().ok_or(HomeError::NoMatch)?;
                name
            }
        };

        check_not_drained(&chosen, desired)?;
        Ok(chosen)
    }

    /// A running host that could take the place of a provider's lost home. It is not the home of the backups, if possible.
    pub(crate) fn successor(self, record: &ProviderRecord, desired: &Desired) -> Option<HostName> {
        let mut serving = self.mesh.serving_hosts()?;
        serving.retain(|_, member| !member.details.labels.contains_key(TEMPORARY_LABEL));
        let fitting = serving
            .into_keys()
            .filter(|host| self.check_place(record, host, desired, false).is_ok());
        fitting.min_by_key(|host| self.place_warnings(&record.name, host, desired).len())
    }

    /// Makes the checks of a deploy for a command that makes `host` the home of an existing provider. With `force`, a host
    /// that lacks the provider's labels is accepted, because it may be the only one that is left.
    ///
    /// # Errors
    /// Why `host` cannot be the home.
    pub fn check_place(
        self,
        record: &ProviderRecord,
        host: &HostName,
        desired: &Desired,
        force: bool,
    ) -> Result<(), HomeError> {
        if self.home_of(record.host.as_ref()).as_ref() == Some(host) {
            return Ok(());
        }
        check_not_drained(host, desired)?;
        match self
            .missing_labels(&record.name, host, desired)
            .filter(|_| !force)
        {
            Some(missing) => Err(HomeError::MissingLabels(missing)),
            None => Ok(()),
        }
    }

    /// The warnings that a deploy would give if `host` were the home of `name`.
    pub fn place_warnings(self, name: &ProviderName, host: &HostName, desired: &Desired) -> Vec<String> {
        let is_on_host = |provider: &ProviderName| {
            let record = desired
                .providers
                .get(provider)
                .filter(|record| is_single_host(&record.backend));
            record.is_some_and(|record| {
                provider == name || self.home_of(record.host.as_ref()).as_ref() == Some(host)
            })
        };
        let beside = desired.providers.values().filter_map(|record| {
            let from = &record.name;
            let to = &record.backup.as_ref()?.to;
            ((from == name || to == name) && is_on_host(from) && is_on_host(to))
                .then(|| backups_beside_their_data(from, to))
        });
        beside.chain(self.missing_labels(name, host, desired)).collect()
    }

    /// Says that the running host `host` lacks the `hostLabels` of a provider, if it does.
    fn missing_labels(self, name: &ProviderName, host: &HostName, desired: &Desired) -> Option<String> {
        let wanted = &desired.home_labels.get(name)?.labels;
        let members = self.mesh.members();
        let member = members
            .iter()
            .find(|member| member.is_available() && member.host.name == host.as_str())?;
        let labels: Vec<_> = wanted
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        (!has_labels(&member.details.labels, wanted)).then(|| {
            format!(
                "{host} lacks the labels that the `hostLabels` of {name} require ({})",
                labels.join(", ")
            )
        })
    }

    /// Whether `host` is running in the lattice.
    pub fn is_available(self, host: &HostName) -> bool {
        let members = self.mesh.members();
        let mut there = members.iter().filter(|member| member.is_available());
        host == self.mesh.name() || there.any(|member| member.host.name == host.as_str())
    }

    /// Returns a message that `host` is not in the lattice, with a list of the known hosts.
    pub fn unknown_host_message(self, host: &HostName) -> String {
        let members = self.mesh.members();
        if members.iter().any(|member| member.host.name == host.as_str()) {
            return format!(
                "host `{host}` is stopping or does not answer: try again when `weft get hosts` lists it as ready"
            );
        }
        let names: BTreeSet<&str> = members.iter().map(|member| member.host.name.as_str()).collect();
        let names: Vec<&str> = names.into_iter().collect();
        format!(
            "host `{host}` is not in the lattice; the known hosts are {}",
            names.join(", ")
        )
    }

    /// The number of providers that each home stores.
    pub fn counts(self, desired: &Desired) -> BTreeMap<HostName, usize> {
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

    /// The providers whose files exist in `folder` on this host, but are not yet recorded in the control store.
    pub fn unrecorded_files(self, desired: &Desired, folder: &Path) -> Vec<String> {
        let unrecorded = desired
            .providers
            .values()
            .filter(|record| !record.has_files && has_files(&record.backend));
        unrecorded
            .filter(|record| {
                self.is_home(record) == Some(true)
                    && data_path(record, folder).is_some_and(|path| has_data(&path))
            })
            .map(|record| record.name.to_string())
            .take(REPORTED_MAX)
            .collect()
    }
}

/// The stores that `host` serves, and whose identity the control store does not have yet.
pub fn unrecorded_stores(progress: &Progress, host: &str) -> Vec<UnrecordedStore> {
    let desired = &progress.desired;
    let unrecorded = progress.guards.iter().filter_map(|(name, guard)| {
        let custody = guard.health.custody()?;
        let provider = desired.providers.get(name)?;
        let file = custody.file()?;
        let recorded = desired.stores.get(name);
        let identity = file.identity?;
        let is_recorded =
            recorded.is_some_and(|known| known.binds(provider, host) && known.identity == identity);
        let is_migrating = desired
            .migrations
            .get(name)
            .is_some_and(|migration| migration.is_active());
        (!is_recorded && !is_migrating && !file.is_deleted()).then(|| UnrecordedStore {
            provider: name.to_string(),
            revision: provider.revision,
            identity,
        })
    });
    unrecorded.take(REPORTED_MAX).collect()
}

/// The warning for a provider whose backups in the blob store `to` would be lost together with its data.
pub(crate) fn backups_beside_their_data(provider: &ProviderName, to: &ProviderName) -> String {
    format!(
        "the backups of {provider} are on the same host as its data, so they do not survive the loss of that host: \
         move {to} to another host, or use a backend such as `s3`"
    )
}
