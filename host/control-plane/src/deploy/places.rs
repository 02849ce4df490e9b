//! Compares the stores that the settings of providers lead to.

use weft_compose::ProviderRecord;
use weft_providers::place::{has_address, has_other_user, is_same_place};
use weft_providers::same_store::is_same_store;

use super::{Context, schema};
use crate::desired::Desired;

use crate::secret::opened::Expanded;

/// A provider, and the records that have the values of its secrets.
#[derive(Clone, Copy)]
pub(super) struct Settings<'a> {
    pub record: &'a ProviderRecord,
    pub secrets: &'a Desired,
}

impl Settings<'_> {
    /// The record with the values of its secrets, if this host has them all.
    pub(super) async fn expanded(self, context: &Context) -> Option<Expanded> {
        let used = schema::secrets_of(context, self.record, self.secrets)
            .await
            .ok()?;
        Expanded::new(self.record, &used).ok()
    }

    /// Whether both name the same store. This opens no connection. Without the values of secrets, their names are compared.
    pub(super) async fn has_place_of(self, context: &Context, other: Settings<'_>) -> bool {
        if std::ptr::eq(self.secrets, other.secrets) && self.record.config == other.record.config {
            return is_same_place(self.record, other.record);
        }

        match (self.expanded(context).await, other.expanded(context).await) {
            (Some(own), Some(other)) => is_same_place(own.record(), other.record()),
            _ => is_same_place(self.record, other.record),
        }
    }

    /// Whether the server shows that another user of the same database has other tables, as with a schema for each user.
    pub(super) async fn has_other_schema(self, context: &Context, current: Settings<'_>) -> bool {
        let both = self.expanded(context).await.zip(current.expanded(context).await);
        both.is_some_and(|(own, other)| has_other_user(own.record(), other.record()))
            && self.reaches(context, current).await == Some(false)
    }

    /// Asks the servers whether these settings lead to the store of `current`, as another name of its server would. A marker is
    /// written with the login of `current`. Returns `None` if a store does not answer.
    pub(super) async fn reaches(self, context: &Context, current: Settings<'_>) -> Option<bool> {
        if self.record.backend != current.record.backend
            || !has_address(self.record)
            || !has_address(current.record)
        {
            return Some(false);
        }

        // Both are opened here, because a host that is starting has not opened its providers yet.
        let folder = &context.clients.provider_folder;
        let opened = [
            schema::open_in(context, self.record, self.secrets, folder).await,
            schema::open_in(context, current.record, current.secrets, folder).await,
        ];
        let is_same = match &opened {
            [Ok(other), Ok(own)] => is_same_store(&other.backend, &own.backend, &self.record.name)
                .await
                .ok(),
            _ => None,
        };

        for provider in opened.into_iter().flatten() {
            provider.close().await;
        }
        is_same
    }
}
