//! Cargo compiles a crate a second time for macros, unless the crate and all its dependencies have the same features there as in the
//! program. The manifest of this crate adds the missing features to both sides in every build of the whole workspace.
