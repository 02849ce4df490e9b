//! Reads what commands deploy: manifests, components from files and registries, files of actors, and schema migrations.

pub(crate) mod files;
pub(crate) mod generate;
pub(crate) mod manifest_text;
pub(crate) mod oci;
pub(crate) mod overrides;
pub(crate) mod packing;
pub(crate) mod preview1;
pub(crate) mod provider_world;
pub(crate) mod schema_files;
pub(crate) mod source;
pub(crate) mod wit_limits;
