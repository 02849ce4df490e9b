//! The commands that create, build, check and try an app.

pub(crate) mod call;
pub(crate) mod completions;
pub(crate) mod import;
pub(crate) mod inspect;
pub(crate) mod preinitialize;
pub(crate) mod project;
pub(crate) mod replay;
pub(crate) mod resolve_world;
pub(crate) mod validate;
