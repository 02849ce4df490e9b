//! The routes that deploy apps, change them and call them.

pub(super) mod artifacts;
pub(super) mod changes;
pub(super) mod faults;
pub(super) mod invoke;
pub(super) mod links;
pub(super) mod placements;
pub(super) mod revisions;
pub(super) mod rollouts;
pub(super) mod schedules;
pub(super) mod uploads;
pub(super) mod verbosity;
pub(super) mod views;
