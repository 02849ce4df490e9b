//! Moves a SQLite or redb store to another host as a file, so that the move works whatever the store contains.

use std::sync::atomic::Ordering::Relaxed;

use weft_api::{FetchFile, ops};
use weft_compose::migration::MigrationRecord;

use super::{DriveError, Mover};
use crate::backup::PeerJob;

impl Mover {
    /// Returns whether the store is copied as a file. Otherwise, its rows or keys are copied, which needs no free space
    /// on the old host.
    pub(super) async fn copies_file(&self, record: &MigrationRecord) -> Result<bool, DriveError> {
        let is_one_file = record.from.backend == record.to.backend
            && matches!(record.to.backend.as_str(), "sqlite" | "redb");
        let Some(mesh) = self.mesh.as_ref().filter(|_| is_one_file) else {
            return Ok(false);
        };
        let from = self.other_home(&record.from);
        let files = match &from {
            Some(home) => mesh.ask(home, &ops::LIST_FILES.request()).await,
            None => Some(self.backups.files().await),
        };
        let mut files = files
            .ok_or(DriveError::NotYet(
                "the host that stores the provider's data did not respond",
            ))?
            .files
            .into_iter();
        Ok(files.any(|file| {
            file.is_current && file.has_room_for_copy && file.provider == record.provider.as_str()
        }))
    }

    /// Tells the new host to fetch the missing blocks of the file. With `install`, the file then becomes the new store.
    pub(super) async fn fetch_file(&self, record: &MigrationRecord, install: bool) -> Result<(), DriveError> {
        let request = FetchFile {
            provider: record.provider.to_string(),
            at: record.at.clone(),
            pass: record.pass,
            install,
        };
        let copied = self.reports.report(&record.provider).unwrap_or_default().copied;
        let before = copied.bytes.load(Relaxed);
        let progress = |bytes| _ = copied.bytes.fetch_max(before + bytes, Relaxed);
        let host = self.other_home(&record.to);
        let fetched = self
            .backups
            .run_on(host.as_ref(), &record.provider, PeerJob::Fetch(request), progress);
        fetched.await.map(drop).map_err(DriveError::File)
    }
}
