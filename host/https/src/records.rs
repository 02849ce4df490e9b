//! Changes a record only if nobody else has changed it since it was read.

use serde::Serialize;
use serde::de::DeserializeOwned;
use weft_compose::encoding::{decode, encode};
use weft_control_plane::events::with_event;
use weft_lattice::control::{ControlStore, Expected, Index, Transaction};

use crate::error::Result;

/// The author of the leader's changes.
pub(crate) const BY_LEADER: &str = "automatic HTTPS";

/// The key of a record, with the revision that this host has last read or written.
pub(crate) struct RecordSlot<'a> {
    control: &'a dyn ControlStore,
    pub(crate) key: String,
    pub(crate) modified: Option<Index>,
}

impl<'a> RecordSlot<'a> {
    pub(crate) fn new(control: &'a dyn ControlStore, key: impl Into<String>) -> Self {
        Self {
            control,
            key: key.into(),
            modified: None,
        }
    }

    pub(crate) async fn read<R: DeserializeOwned>(&mut self) -> Result<Option<R>> {
        self.control.sync().await?;
        let entry = self.control.get(&self.key).await?;

        self.modified = entry.as_ref().map(|entry| entry.modified);
        Ok(entry.map(|entry| decode(&self.key, &entry.value)).transpose()?)
    }

    /// Writes the record, and an event if there is a message for one.
    pub(crate) async fn write(
        &mut self,
        record: &(impl Serialize + Sync),
        by: &str,
        event: Option<&str>,
    ) -> Result<Index> {
        let mut transaction = self.guarded(by).put(&self.key, encode(record));
        if let Some(message) = event {
            transaction = with_event(transaction, "certificate", None, message);
        }

        let index = self.control.commit(transaction).await?;
        self.modified = Some(index);
        Ok(index)
    }

    pub(crate) async fn delete(self) -> Result<()> {
        self.control
            .commit(self.guarded(BY_LEADER).delete(&self.key))
            .await?;
        Ok(())
    }

    fn guarded(&self, by: &str) -> Transaction {
        Transaction::by(by).expect(
            &self.key,
            self.modified.map_or(Expected::Absent, Expected::Modified),
        )
    }
}
