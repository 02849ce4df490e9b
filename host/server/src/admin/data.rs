//! The routes for the data of providers: backups, moves, stores, jobs and messages.

pub(super) mod backups;
pub(super) mod jobs;
pub(super) mod messages;
pub(super) mod migrations;
pub(super) mod objects;
pub(super) mod replicated;
pub(super) mod stores;
