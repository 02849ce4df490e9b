//! Records that a provider's files exist, and which identity they have.
//!
//! A home writes the identity into the file first, and then reports it. A record is therefore never ahead of the file, and
//! a file that is behind its record is not the current one.

use tokio::time::sleep;
use weft_compose::encoding::{VERSION, decode, encode};
use weft_compose::record::ProviderRecord;
use weft_compose::store::StoreRecord;
use weft_compose::{HostName, MigrationRecord, ProviderName, key};
use weft_lattice::control::{Expected, Transaction};

use super::{Leader, POLL_INTERVAL};
use crate::deploy::DeployError;
use crate::events::BY_LATTICE;
use crate::view::UnrecordedStore;
use crate::view::homes::{home_record, unrecorded_stores};

/// A host's report about the files of one provider.
struct Report {
    host: String,
    provider: String,
    /// `None` if the host could not write the identity.
    store: Option<UnrecordedStore>,
}

impl Leader {
    /// Records the stores that hosts report. Never returns.
    pub(super) async fn record_stores(&self) {
        let mut progress = self.progress.clone();
        loop {
            let reports = if self.leads() { self.reports() } else { Vec::new() };
            for report in &reports {
                if let Err(error) = self.record_store(report).await {
                    // The host keeps reporting the store, so the next round retries.
                    tracing::debug!(provider = report.provider, %error, "failed to record the identity of a store");
                }
            }
            // The reports of a host without a lattice change only with a round of its reconciler.
            let is_idle = self.mesh.is_none() && reports.is_empty();
            if !is_idle || progress.changed().await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn reports(&self) -> Vec<Report> {
        let of_store = |host: &str, store: UnrecordedStore| Report {
            host: host.to_owned(),
            provider: store.provider.clone(),
            store: Some(store),
        };
        let Some(mesh) = &self.mesh else {
            let stores = unrecorded_stores(&self.progress.borrow(), &self.host);
            return stores
                .into_iter()
                .map(|store| of_store(&self.host, store))
                .collect();
        };
        let mut reports = Vec::new();
        for member in mesh.members().iter() {
            let host = &member.host.name;
            let details = &member.details;
            reports.extend(
                details
                    .unrecorded_stores
                    .iter()
                    .map(|store| of_store(host, store.clone())),
            );
            reports.extend(details.unrecorded_files.iter().map(|provider| Report {
                host: host.clone(),
                provider: provider.clone(),
                store: None,
            }));
        }
        reports
    }

    async fn record_store(&self, report: &Report) -> Result<(), DeployError> {
        let (Ok(name), Ok(host)) = (
            report.provider.parse::<ProviderName>(),
            report.host.parse::<HostName>(),
        ) else {
            return Ok(());
        };

        let control = self.deployer.control();
        let provider_key = key::provider(&name);
        let Some(entry) = control.get(&provider_key).await? else {
            return Ok(());
        };
        let record: ProviderRecord = decode(&provider_key, &entry.value)?;

        let is_home = self
            .mesh
            .as_ref()
            .is_none_or(|mesh| mesh.homes().home_of(record.host.as_ref()).as_ref() == Some(&host));
        let is_current = report
            .store
            .as_ref()
            .map_or(!record.has_files, |store| store.revision == record.revision);

        let migration_key = key::migration(&name);
        let store_key = key::store(&name);
        let migration = control.get(&migration_key).await?;
        let decoded = migration
            .as_ref()
            .map(|entry| decode::<MigrationRecord>(&migration_key, &entry.value));

        // A running migration compares the provider's record with the record that it started from.
        if !is_home
            || !is_current
            || decoded
                .transpose()?
                .is_some_and(|migration| migration.is_active())
        {
            return Ok(());
        }

        let mut write = Transaction::by(BY_LATTICE)
            .expect(&provider_key, Expected::Modified(entry.modified))
            .expect(
                &migration_key,
                migration.map_or(Expected::Absent, |entry| Expected::Modified(entry.modified)),
            );
        if let Some(store) = &report.store {
            let known = control.get(&store_key).await?;
            let known = known
                .map(|entry| decode::<StoreRecord>(&store_key, &entry.value))
                .transpose()?;
            let known = known.filter(|known| known.binds(&record, host.as_str()));
            if known.is_some_and(|known| {
                known.identity == store.identity || !store.identity.continues(known.identity)
            }) {
                return Ok(());
            }

            let reported = StoreRecord {
                v: VERSION,
                provider: name.clone(),
                backend: record.backend.clone(),
                host: host.clone(),
                identity: store.identity,
            };
            write = write.put(store_key, encode(&reported));
        }

        if !record.has_files {
            // The records of a host without a lattice name no host, so that they work under any name.
            if self.mesh.is_some() {
                write = write.put(key::home(&name), encode(&home_record(&name, &host)));
            }

            let with_files = ProviderRecord {
                host: self.mesh.as_ref().map(|_| host).or(record.host),
                has_files: true,
                ..record
            };
            write = write.put(&provider_key, encode(&with_files));
        }

        control.commit(write).await?;
        Ok(())
    }
}
