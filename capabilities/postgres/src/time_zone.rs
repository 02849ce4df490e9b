//! The time zone of sessions, and the zone that a database gives to its other clients.

use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::SimpleQueryMessage;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::PostgresOptions;
use crate::connect::Connector;

/// A server that is unavailable must not delay a deploy for long.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// Compares offsets, because UTC has many names. Some zones differ from it only in summer.
const OTHER_ZONE: &str = "SELECT pg_catalog.current_setting('TimeZone'), pg_catalog.to_regclass('weft_migrations') \
    WHERE extract(timezone FROM now()) <> 0 \
    OR extract(timezone FROM now() + interval '6 months') <> 0";

/// The time zone of a provider's sessions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SessionZone {
    /// UTC, whichever zone the database has.
    #[default]
    Utc,
    /// The zone that the server gives to the login.
    OfDatabase,
}

/// The time zone of a database that does not have UTC.
#[derive(Debug)]
pub struct OtherZone {
    /// Its name.
    pub name: String,
    /// Whether Weft has run schema migrations in the database.
    pub has_history: bool,
}

impl PostgresOptions {
    /// Returns the time zone of a login with this address, unless that zone is UTC or no server answers.
    pub async fn other_time_zone(&self) -> Option<OtherZone> {
        let (address, _) = self.addresses().ok()?;
        let servers = self.servers(&address).ok()?;
        let connector = Connector::new(&address, servers, false, TaskTracker::new()).without_settings();

        let ask = async {
            for server in &connector.servers {
                if let Ok(login) = connector.connect(server, CancellationToken::new()).await {
                    let answers = login.client.simple_query(OTHER_ZONE).await;
                    login.log_out(&connector);
                    return answers.ok();
                }
            }
            None
        };

        let answers = timeout(ANSWER_WAIT, ask).await.ok()??;
        answers.iter().find_map(|answer| match answer {
            SimpleQueryMessage::Row(row) => Some(OtherZone {
                name: row.try_get(0).ok()??.to_owned(),
                has_history: row.try_get(1).ok()?.is_some(),
            }),
            _ => None,
        })
    }
}
