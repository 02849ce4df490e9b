//! Updates what a new Postgres database derives from its rows: the statistics of its planner, and its materialized views.

use std::time::{Duration, Instant};

use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::tables::{Dialect, Schema, SqlTables, TablesError, quoted};
use weft_capabilities::sql::{SqlError, SqlValue};

use super::rehearsal::unless_denied;
use super::target::Databases;

/// How long the refresh of one view may take.
const REFRESH_TIME_MAX: Duration = Duration::from_secs(60 * 60);
/// How long the trial of a refresh may take. The tables are normally still empty.
const TRIAL_TIME_MAX: Duration = Duration::from_secs(2);
/// The end of the message about a name that Postgres does not find.
const MISSING: &str = "does not exist";

/// The materialized views that read a table, directly or through other views. Each follows the views that it reads.
const VIEWS: &str = "WITH RECURSIVE readers (oid, depth) AS (
        SELECT to_regclass(name)::oid, 0 FROM json_array_elements_text($1::text::json) AS name
        UNION
        SELECT r.ev_class, readers.depth + 1 FROM readers
        JOIN pg_catalog.pg_depend d ON d.refobjid = readers.oid AND d.classid = 'pg_rewrite'::regclass
        JOIN pg_catalog.pg_rewrite r ON r.oid = d.objid AND r.ev_type = '1' AND r.ev_class <> readers.oid
        WHERE readers.depth < 100
    )
    SELECT c.oid::regclass::text FROM readers JOIN pg_catalog.pg_class c ON c.oid = readers.oid AND c.relkind = 'm'
    GROUP BY c.oid ORDER BY max(depth), c.oid";

/// Gathers the statistics of a table. Without them, the app and the copy itself would scan where an index helps.
pub(super) async fn analyze(database: &dyn SqlTables, table: &str) -> Result<(), SqlError> {
    if database.dialect() == Dialect::Sqlite {
        return Ok(());
    }
    match database
        .execute(&format!("ANALYZE {}", quoted(table)), Vec::new(), None)
        .await
    {
        // Autovacuum catches up later.
        Ok(_) | Err(SqlError::DeadlineExceeded) => Ok(()),
        Err(error) => Err(error),
    }
}

impl Databases<'_> {
    /// The materialized views of the new database that the old database has too, or that read a copied table.
    async fn views_to_refresh(self, old: &Schema, new: &Schema) -> Result<Vec<String>, SqlError> {
        if new.dialect == Dialect::Sqlite {
            return Ok(Vec::new());
        }

        let tables = old
            .tables
            .iter()
            .filter_map(|table| self.dialects().table(table, &new.tables));
        let names: Vec<_> = tables
            .map(|table| &table.name)
            .chain(&old.views)
            .map(|name| quoted(name))
            .collect();
        let names = SqlValue::Text(serde_json::Value::from(names).to_string());

        let views = self.to.query(VIEWS, vec![names], None).await?.rows.concat();
        let views = views.into_iter().filter_map(|view| match view {
            SqlValue::Text(view) => Some(view),
            _ => None,
        });
        Ok(views.collect())
    }

    /// Checks that the provider's user may refresh the materialized views, and that their queries find what they name.
    pub(super) async fn try_refreshing_views(self, old: &Schema, new: &Schema) -> Result<(), TablesError> {
        for view in self.views_to_refresh(old, new).await? {
            let mut trial = self.to.begin(None).await?;
            let refresh = format!("REFRESH MATERIALIZED VIEW {view} WITH NO DATA");
            let tried = trial.execute(&refresh, Vec::new()).await;
            trial.rollback().await?;

            let what = format!("the materialized view {view} cannot be refreshed in the new database");
            unless_denied(tried.map(drop).map_err(Into::into), &what)?;

            // Other errors can be due to tables that are still empty, or to views that are not filled yet.
            let mut trial = self.to.begin(Some(Instant::now() + TRIAL_TIME_MAX)).await?;
            let tried = trial
                .execute(&format!("REFRESH MATERIALIZED VIEW {view}"), Vec::new())
                .await;
            drop(trial);
            if let Err(SqlError::Syntax { message }) = tried
                && message.ends_with(MISSING)
            {
                return Err(unrefreshed(&view, &message));
            }
        }
        Ok(())
    }

    /// Refreshes the materialized views after their tables have been filled.
    pub(crate) async fn refresh_views(self) -> Result<(), TablesError> {
        if self.to.dialect() == Dialect::Sqlite {
            return Ok(());
        }

        let (old, new) = self.schemas().await?;
        for view in self.views_to_refresh(&old, &new).await? {
            let script = Script {
                before: "SELECT 1".to_owned(),
                body: format!("REFRESH MATERIALIZED VIEW {view}"),
                after: "SELECT 1".to_owned(),
                is_atomic: true,
            };
            match self
                .to
                .run_script(script, Instant::now() + REFRESH_TIME_MAX)
                .await
            {
                Err(SqlError::Syntax { message }) => return Err(unrefreshed(&view, &message)),
                ran => ran?,
            }
        }
        Ok(())
    }
}

fn unrefreshed(view: &str, message: &str) -> TablesError {
    let advice = if message.ends_with(MISSING) {
        ". Since version 17, Postgres ignores the search path during a refresh, so run ALTER FUNCTION … SET search_path for the \
         functions that the view calls"
    } else {
        ""
    };
    TablesError::Refused(format!(
        "the materialized view {view} cannot be refreshed in the new database: {message}{advice}"
    ))
}
