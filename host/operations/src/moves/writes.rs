//! Builds the transactions of a move. Each succeeds only if the records that it was decided on are unchanged.

use weft_compose::capability::{has_backups, has_files};
use weft_compose::encoding::encode;
use weft_compose::key;
use weft_compose::migration::{MigrationRecord, Step, report_prefix};
use weft_compose::record::{AppRecord, ProviderRecord};
use weft_control_plane::events::with_event;
use weft_control_plane::view::homes::home_record;
use weft_lattice::control::{Expected, Index, Transaction};

/// A record, and the commit that wrote it last.
pub(super) struct Stored<T> {
    pub record: T,
    pub modified: Index,
}

/// Replaces the record of a move with `next`.
pub(super) fn step(current: &Stored<MigrationRecord>, next: &MigrationRecord) -> Transaction {
    with_step(if_unchanged(current), &current.record, next)
}

/// Like [`step`], but also points the provider at its new store. Each line of `compared` becomes an event.
pub(super) fn switch(
    current: &Stored<MigrationRecord>,
    next: &MigrationRecord,
    provider: &Stored<ProviderRecord>,
    mut app: Stored<AppRecord>,
    compared: &[String],
) -> Transaction {
    let name = &next.provider;
    let app_name = name.app_name();
    let mut write = if_unchanged(current);

    let prefix = report_prefix(name.as_str(), provider.record.revision);
    for line in compared {
        write = with_event(write, "provider", Some(&app_name), &format!("{prefix}{line}"));
    }

    // Rewrite the app's record, like every change of an app, so that only one of two concurrent changes succeeds.
    app.record.note_switch(next);
    write = write
        .expect(key::app(&app_name), Expected::Modified(app.modified))
        .put(key::app(&app_name), encode(&app.record));

    write = write
        .expect(key::provider(name), Expected::Modified(provider.modified))
        .put(key::provider(name), encode(&switched(&provider.record, next)));
    if let Some(host) = &next.to.host {
        write = write.put(key::home(name), encode(&home_record(name, host)));
    }

    with_step(write, &current.record, next)
}

/// Deletes the record of a move, which lets the hosts resume their writes.
pub(super) fn end(current: &Stored<MigrationRecord>) -> Transaction {
    if_unchanged(current).delete(key::migration(&current.record.provider))
}

fn if_unchanged(current: &Stored<MigrationRecord>) -> Transaction {
    let record = &current.record;
    Transaction::by(record.by.clone()).expect(
        key::migration(&record.provider),
        Expected::Modified(current.modified),
    )
}

fn with_step(mut write: Transaction, current: &MigrationRecord, next: &MigrationRecord) -> Transaction {
    let name = &next.provider;
    if matches!(next.step, Step::Switched | Step::Failed) && next.step != current.step {
        let host = next.to.host.as_ref().map(|host| format!(" on {host}"));
        let host = host.unwrap_or_default();
        let message = format!(
            "move of {} to {}{host} ({})",
            name.name(),
            next.to.backend,
            next.step
        );
        write = with_event(write, "provider", Some(&name.app_name()), &message);
    }

    write.put(key::migration(name), encode(next))
}

fn switched(provider: &ProviderRecord, record: &MigrationRecord) -> ProviderRecord {
    let to = &record.to;
    let has_backups = has_backups(provider.capability, &to.backend, &to.config);
    ProviderRecord {
        revision: provider.revision + 1,
        backend: to.backend.clone(),
        config: to.config.clone(),
        host: to.host.clone(),
        has_files: has_files(&to.backend),
        region: record.region.clone(),
        database: None,
        backup: provider.backup.clone().filter(|_| has_backups),
        ..provider.clone()
    }
}
