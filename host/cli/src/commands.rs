//! The commands, one per file, grouped by purpose.

pub(crate) mod deploy;
pub(crate) mod develop;
pub(crate) mod observe;
pub(crate) mod operate;
pub(crate) mod serve;
