//! Reads what commands deploy: manifests, components from files and registries, files of actors, and schema migrations.

pub mod files;
pub mod generate;
pub mod manifest_text;
pub mod oci;
pub mod overrides;
pub mod packing;
pub mod preview1;
pub mod provider_world;
pub mod schema_files;
pub mod source;
pub mod wit_limits;
