//! Writes the certificates, the logins and the NATS configuration of a secured lattice.
//!
//! The folders of `weft lattice init` and the machines of `weft lattice join` both use this crate. It does no I/O, and must not know
//! where keys are stored.

pub mod capacity;
pub mod certificates;
pub mod jwt;
pub mod nats_conf;
pub mod permissions;

/// Parses the name of a lattice, a region or a member, in any letter case.
pub fn label(text: &str) -> Result<String, String> {
    let lower = text.trim().to_ascii_lowercase();
    if weft_compose::name::is_label(&lower) {
        return Ok(lower);
    }
    Err(format!(
        "`{text}` is not a valid name: expected 1 to 63 letters, digits or inner hyphens"
    ))
}
