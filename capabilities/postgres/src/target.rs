//! The required role of a session's server: `target_session_attrs`, as in libpq.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_postgres::{Client, Connection, SimpleQueryMessage};

/// The required role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

/// The role that a server reports at login, since Postgres 14. A connection pooler may not report it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ServerRole {
    read_only: Option<bool>,
    standby: Option<bool>,
}

impl ServerRole {
    pub(crate) fn of<S, T>(connection: &Connection<S, T>) -> Self
    where
        S: AsyncRead + AsyncWrite + Unpin,
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let is_on = |name| connection.parameter(name).map(|value| value == "on");
        Self {
            read_only: is_on("default_transaction_read_only"),
            standby: is_on("in_hot_standby"),
        }
    }
}

impl Target {
    pub(crate) fn named(name: &str) -> Option<Self> {
        let all = [
            Self::Any,
            Self::ReadWrite,
            Self::ReadOnly,
            Self::Primary,
            Self::Standby,
            Self::PreferStandby,
        ];
        all.into_iter().find(|target| target.name() == name)
    }

    /// The roles to look for among all hosts, in order.
    pub(crate) fn passes(self) -> &'static [Self] {
        match self {
            Self::Any => &[Self::Any],
            Self::ReadWrite => &[Self::ReadWrite],
            Self::ReadOnly => &[Self::ReadOnly],
            Self::Primary => &[Self::Primary],
            Self::Standby => &[Self::Standby],
            Self::PreferStandby => &[Self::Standby, Self::Any],
        }
    }

    /// Whether the session must accept writes, which is the default.
    pub(crate) fn writes(self) -> bool {
        matches!(self, Self::Any | Self::ReadWrite | Self::Primary)
    }

    /// Its name in an address.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::ReadWrite => "read-write",
            Self::ReadOnly => "read-only",
            Self::Primary => "primary",
            Self::Standby => "standby",
            Self::PreferStandby => "prefer-standby",
        }
    }

    /// Whether a new session has this role. Asks the server for what it did not report.
    pub(crate) async fn accepts(
        self,
        client: &Client,
        role: ServerRole,
    ) -> Result<bool, tokio_postgres::Error> {
        let is_read_only = async || match (role.read_only, role.standby) {
            (Some(read_only), Some(standby)) => Ok(read_only || standby),
            _ => is_on(client, "SHOW transaction_read_only").await,
        };
        let is_standby = async || match role.standby {
            Some(standby) => Ok(standby),
            None => is_on(client, "SELECT pg_catalog.pg_is_in_recovery()").await,
        };
        Ok(match self {
            Self::Any | Self::PreferStandby => true,
            Self::ReadWrite => !is_read_only().await?,
            Self::ReadOnly => is_read_only().await?,
            Self::Primary => !is_standby().await?,
            Self::Standby => is_standby().await?,
        })
    }
}

async fn is_on(client: &Client, question: &str) -> Result<bool, tokio_postgres::Error> {
    let answers = client.simple_query(question).await?;
    Ok(answers.iter().any(
        |answer| matches!(answer, SimpleQueryMessage::Row(row) if matches!(row.get(0), Some("on" | "t"))),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::Address;

    #[test]
    fn target_session_attrs_is_parsed_in_urls_and_key_value_strings() {
        for (name, target) in [
            ("any", Target::Any),
            ("read-write", Target::ReadWrite),
            ("read-only", Target::ReadOnly),
            ("primary", Target::Primary),
            ("standby", Target::Standby),
            ("prefer-standby", Target::PreferStandby),
        ] {
            for url in [
                format!("postgres://standby:primary@a,b/any?target_session_attrs={name}&application_name=x"),
                format!("host=a,b user=standby target_session_attrs={name}"),
            ] {
                let Address {
                    config, target: read, ..
                } = Address::of_provider(&url).unwrap();
                assert_eq!((read, config.get_hosts().len()), (target, 2), "{url}");
                assert_eq!(config.get_user(), Some("standby"));
            }
            assert_eq!(target.name(), name);
        }
        assert!(Address::of_provider("host=a target_session_attrs=sometimes").is_err());
        assert!(Address::of_provider("host=a port=x").is_err());
    }
}
