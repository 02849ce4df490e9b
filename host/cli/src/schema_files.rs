//! Reads a folder of schema migrations, also as sqlx, goose, dbmate, Flyway and golang-migrate have them.

use std::path::Path;

use weft_api::SchemaFile;

use crate::{Exit, Failure, app_files};

/// Bytes of all files, which are sent with each deploy: years of changes to a large schema.
const LEN_MAX: u64 = 4 << 20;
/// What follows one of these comments undoes the file.
const DOWN: [&str; 3] = ["+goosedown", "+migratedown", "migrate:down"];

/// The files in the order in which they run. One without statements is left out, as it may have just been created.
pub(super) fn read(folder: &Path) -> Result<Vec<SchemaFile>, Failure> {
    let (mut files, mut len) = (Vec::new(), 0);
    for entry in folder
        .read_dir()
        .map_err(Failure::io("read the folder", folder))?
    {
        let file = entry.map_err(Failure::io("read the folder", folder))?.path();
        let name = file
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let lower = name.to_lowercase();
        let is_undo = lower.ends_with(".down.sql")
            || lower
                .strip_prefix('u')
                .is_some_and(|rest| !order(rest).is_empty());
        if name.starts_with('.') || !lower.ends_with(".sql") || is_undo {
            continue;
        }
        if order(&name).is_empty() {
            let text = format!(
                "{name} does not begin with a number: name it like 0002_users.sql, or move it out of the folder"
            );
            return Err(Failure::text(Exit::Input, text));
        }
        len += file.metadata().map_err(Failure::io("read", &file))?.len();
        if len > LEN_MAX {
            let text = format!(
                "the migrations have more than {} MiB: load data with the database's own tools",
                LEN_MAX >> 20
            );
            return Err(Failure::text(Exit::Input, text));
        }
        let sql = forward_part(&app_files::text_of("the migration", &file)?);
        if sql
            .lines()
            .map(str::trim)
            .any(|line| !line.is_empty() && !line.starts_with("--"))
        {
            files.push(SchemaFile { name, sql });
        }
    }
    files.sort_by_cached_key(|file| (order(&file.name), file.name.clone()));
    Ok(files)
}

fn forward_part(text: &str) -> String {
    let is_down = |line: &str| {
        let comment = line
            .trim_start()
            .strip_prefix("--")
            .unwrap_or_default()
            .replace(' ', "")
            .to_lowercase();
        DOWN.iter().any(|marker| comment.starts_with(marker))
    };
    let text = text
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n");
    text.split_inclusive('\n')
        .take_while(|line| !is_down(line))
        .collect()
}

/// The numbers of the version that a name begins with, so that 9 comes before 10, and `V1__` before `V1.1__`.
fn order(name: &str) -> Vec<u128> {
    let parts = name.trim_start_matches(['v', 'V']).split(['.', '_', '-', ' ']);
    parts.map_while(|part| part.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_in_numeric_order_and_nothing_that_undoes_them() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("10_c.SQL", "\u{feff}c;\r\n-- +goose Down\r\nDROP"),
            ("9_b.up.sql", "b;"),
            ("9_b.down.sql", "DROP"),
            ("01_a.sql", "a;\r--migrate:down\rDROP"),
            ("11_new.sql", "-- to do\n\n"),
            (".#9_b.sql", "x"),
            ("U9__b.sql", "DROP"),
            ("README.md", "x"),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let texts: Vec<_> = read(folder.path())
            .unwrap()
            .into_iter()
            .map(|file| file.sql)
            .collect();
        assert_eq!(texts, ["a;\n", "b;", "c;\n"]);
        std::fs::write(folder.path().join("reset.sql"), "DROP").unwrap();
        assert!(read(folder.path()).is_err());
    }
}
