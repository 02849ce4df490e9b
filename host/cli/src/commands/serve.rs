//! The commands that run a host in this process, and their common flags.

pub(crate) mod host;
pub(crate) mod run;
pub(crate) mod serving;
pub(crate) mod settings_file;
pub(crate) mod up;
