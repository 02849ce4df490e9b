//! Compiles SQLite with its preupdate hook, through which `src/changes.rs` logs the keys that change during a move.
//!
//! The crate libsqlite3-sys adds the hook only together with bindgen, which needs libclang, or through an environment variable, which
//! `cargo install` does not set. This script therefore compiles the crate's source a second time. The linker meets this copy first,
//! and never loads the crate's own copy.

use std::env;
use std::path::Path;

/// The options with which libsqlite3-sys compiles SQLite, and the hook. Compare them with its `build.rs` on an upgrade.
const OPTIONS: [&str; 19] = [
    "HAVE_ISNAN",
    "HAVE_LOCALTIME_R",
    "HAVE_USLEEP",
    "SQLITE_CORE",
    "SQLITE_DEFAULT_FOREIGN_KEYS",
    "SQLITE_ENABLE_API_ARMOR",
    "SQLITE_ENABLE_COLUMN_METADATA",
    "SQLITE_ENABLE_DBSTAT_VTAB",
    "SQLITE_ENABLE_FTS3",
    "SQLITE_ENABLE_FTS3_PARENTHESIS",
    "SQLITE_ENABLE_FTS5",
    "SQLITE_ENABLE_JSON1",
    "SQLITE_ENABLE_LOAD_EXTENSION",
    "SQLITE_ENABLE_PREUPDATE_HOOK",
    "SQLITE_ENABLE_RTREE",
    "SQLITE_ENABLE_STAT4",
    "SQLITE_SOUNDEX",
    "SQLITE_THREADSAFE",
    "SQLITE_USE_URI",
];

fn main() -> Result<(), &'static str> {
    let folder = env::var_os("DEP_SQLITE3_INCLUDE").unwrap_or_default();
    let source = Path::new(&folder).join("sqlite3.c");
    if !source.is_file() {
        return Err(
            "Weft contains its own SQLite, and cannot use the system's: unset LIBSQLITE3_SYS_USE_PKG_CONFIG",
        );
    }
    println!("cargo::rerun-if-changed={}", source.display());

    let mut build = cc::Build::new();
    for option in OPTIONS {
        build.define(option, "1");
    }
    // Newer versions of SQLite would let a statement map 64 GiB of a file.
    build.define("SQLITE_MAX_MMAP_SIZE", "0x7fff0000");
    // Without optimization, SQLite is several times slower, and needs more stack than a guest's fiber is sure to have.
    if env::var("OPT_LEVEL").is_ok_and(|level| level == "0") {
        build.opt_level(1);
    }

    build.file(source).warnings(false).compile("weft_sqlite3");
    Ok(())
}
