//! The checks of access to the admin API, and the routes of tokens, secrets, policies and quotas.

pub(super) mod access;
pub(super) mod confinement;
pub(super) mod https;
pub(crate) mod member;
pub(super) mod policies;
pub(super) mod quotas;
pub(super) mod revocation;
pub(super) mod rights;
pub(super) mod scope;
pub(super) mod secrets;
pub(super) mod tokens;
