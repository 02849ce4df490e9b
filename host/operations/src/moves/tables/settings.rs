//! Names what the same statements do differently on the same tables, because of the database's kind, locale or settings.

use weft_capabilities::sql::tables::{Dialect, Schema, SqlTables};
use weft_capabilities::sql::{SqlError, SqlValue};

use super::rows::is_rejection;
use super::target::Databases;

/// The locale by which the database sorts text. The names of the columns depend on the server's version.
const LOCALE: &str =
    "SELECT coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale', datcollate::text)
    FROM pg_catalog.pg_database d WHERE datname = current_database()";

/// The settings that were made for the database or for the provider's user, and the setting that follows the server's locale.
const OWN_SETTINGS: &str = "SELECT lower(split_part(setting, '=', 1)) FROM pg_catalog.pg_db_role_setting, unnest(setconfig) AS setting
    WHERE setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database()))
        AND setrole IN (0, (SELECT oid FROM pg_catalog.pg_roles WHERE rolname = session_user))
    UNION SELECT 'default_text_search_config'
    EXCEPT SELECT unnest(ARRAY['search_path', 'default_transaction_read_only'])
    ORDER BY 1";

/// The schemas that statements reach besides the current schema, each with its extensions.
const FURTHER_SCHEMAS: &str =
    "SELECT n.nspname::text, coalesce(string_agg(e.extname, ' and ' ORDER BY e.extname), '')
    FROM pg_catalog.pg_namespace n LEFT JOIN pg_catalog.pg_extension e ON e.extnamespace = n.oid
    WHERE n.nspname = ANY (current_schemas(false)) AND n.nspname NOT IN (current_schema(), 'pg_catalog')
    GROUP BY n.nspname ORDER BY 1";

/// The locales in which Postgres sorts as SQLite does.
const BYTEWISE: [&str; 4] = ["c", "cutf8", "posix", "pgunicodefast"];

impl Databases<'_> {
    /// Returns one sentence for each difference.
    pub(super) async fn other_behaviour(self, old: &Schema) -> Result<Vec<String>, SqlError> {
        let mut notes = Vec::new();
        if old.tables.is_empty() {
            return Ok(notes);
        }

        match (self.from.dialect(), self.to.dialect()) {
            (Dialect::Sqlite, Dialect::Postgres) => notes.push(
                "on Postgres, LIKE tells capitals from small letters, and ORDER BY puts nulls last: write ILIKE and NULLS FIRST to \
                 keep the results"
                    .to_owned(),
            ),
            (Dialect::Postgres, Dialect::Sqlite) => notes.push(
                "on SQLite, LIKE ignores the case of ASCII letters, and ORDER BY puts nulls first: write GLOB and NULLS LAST to keep \
                 the results"
                    .to_owned(),
            ),
            (Dialect::Postgres, Dialect::Postgres) => {
                notes.extend(self.lacking_search_path().await?);
                notes.extend(self.other_settings().await?);
            }
            (Dialect::Sqlite, Dialect::Sqlite) => {}
        }

        let before = sorting(self.from).await?;
        let after = sorting(self.to).await?;
        if plain(&before) != plain(&after) {
            notes.push(format!(
                "the new database sorts text by {after} instead of {before}, which changes ORDER BY, `<`, min() and max()"
            ));
        }
        Ok(notes)
    }

    /// Names the schemas that only the search path of the old database reaches, with the remedy.
    pub(super) async fn lacking_search_path(self) -> Result<Option<String>, SqlError> {
        if [self.from.dialect(), self.to.dialect()] != [Dialect::Postgres; 2] {
            return Ok(None);
        }

        // The setting can name a schema that the copy has yet to create.
        let path = setting(self.to, "search_path").await?.concat();
        let is_reached = |schema: &str| {
            path.split(',')
                .any(|name| name.trim().trim_matches('"') == schema)
        };

        let mut lacking = Vec::new();
        for pair in texts(self.from, FURTHER_SCHEMAS, Vec::new()).await?.as_chunks().0 {
            match pair {
                [schema, _] if is_reached(schema) => {}
                [schema, extensions] if extensions.is_empty() => lacking.push(schema.clone()),
                [schema, extensions] => lacking.push(format!("{schema} (with {extensions})")),
            }
        }

        Ok((!lacking.is_empty()).then(|| {
            format!(
                "only the search path of the old database reaches these schemas, so statements would miss their types, functions \
                 and operators: {}. Add them to the end of the new database's search_path with ALTER DATABASE, ALTER ROLE or the \
                 `options` of its address",
                lacking.join(", ")
            )
        }))
    }

    /// Names the settings that differ. Their values are not shown, because apps keep secrets in settings of their own.
    async fn other_settings(self) -> Result<Option<String>, SqlError> {
        let mut differing = Vec::new();
        for name in texts(self.from, OWN_SETTINGS, Vec::new()).await? {
            if setting(self.from, &name).await? != setting(self.to, &name).await? {
                differing.push(name);
            }
        }

        Ok((!differing.is_empty()).then(|| {
            format!(
                "these settings of the old database are not copied, and have other values in the new one: {}",
                differing.join(", ")
            )
        }))
    }
}

/// The rules by which a database sorts text, for a sentence.
async fn sorting(database: &dyn SqlTables) -> Result<String, SqlError> {
    let locale = match database.dialect() {
        Dialect::Sqlite => "C".to_owned(),
        Dialect::Postgres => texts(database, LOCALE, Vec::new()).await?.concat(),
    };

    Ok(if BYTEWISE.contains(&plain(&locale).as_str()) {
        "its bytes".to_owned()
    } else {
        format!("the locale {locale}")
    })
}

/// Removes the differences between spellings such as `en_US.UTF-8` and `en_US.utf8`.
fn plain(locale: &str) -> String {
    locale.to_ascii_lowercase().replace(['-', '_', '.'], "")
}

async fn setting(database: &dyn SqlTables, name: &str) -> Result<Vec<String>, SqlError> {
    let name = SqlValue::Text(name.to_owned());
    texts(database, "SELECT current_setting($1, true)", vec![name]).await
}

/// The strings in the result of a query. It has none if the server hides them from the provider's user.
async fn texts(
    database: &dyn SqlTables,
    query: &str,
    params: Vec<SqlValue>,
) -> Result<Vec<String>, SqlError> {
    let values = match database.query(query, params, None).await {
        Err(error) if is_rejection(&error) => Vec::new(),
        found => found?.rows.concat(),
    };

    let texts = values.into_iter().filter_map(|value| match value {
        SqlValue::Text(text) => Some(text),
        _ => None,
    });
    Ok(texts.collect())
}
