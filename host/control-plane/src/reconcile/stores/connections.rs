//! Limits the connections to servers that the providers of a namespace may have together.
//!
//! Lowering a quota does not close open providers. It prevents new providers from opening, and is reported as a
//! condition.

use weft_compose::ProviderName;
use weft_compose::record::ProviderRecord;
use weft_providers::connections;
use weft_providers::quota::Quotas;

use super::OpenStores;
use crate::condition::{Condition, ConditionKind};

impl OpenStores {
    /// Returns the reason if opening the provider would exceed its namespace's quota of connections.
    pub(super) fn too_many_connections(&self, record: &ProviderRecord, quotas: &Quotas) -> Option<String> {
        let namespace = record.name.namespace();
        let max = quotas.get(namespace)?.record().connections?;
        let own = connections(record);
        let others = self.connections_of(namespace, Some(&record.name));
        (own > 0 && others + own > max).then(|| {
            format!(
                "the provider needs {own} connections, but the quota of {namespace} allows {max} on each host and \
                 other providers use {others}: lower the provider's `connections`, or raise the quota with `weft \
                 quota put`"
            )
        })
    }

    /// Connections that the open providers of a namespace may have, except `without`.
    fn connections_of(&self, namespace: &str, without: Option<&ProviderName>) -> u64 {
        let others = self
            .providers
            .iter()
            .filter(|(name, _)| name.namespace() == namespace && Some(*name) != without);
        others.map(|(_, (record, _))| connections(record)).sum()
    }

    /// Reports namespaces that have more connections than their quota allows. Open ones stay open.
    pub(super) fn check_connections(&self, quotas: &Quotas, found: &mut Vec<Condition>) {
        for (namespace, quota) in quotas {
            let Some(max) = quota.record().connections else {
                continue;
            };
            let open = self.connections_of(namespace, None);
            if open > max {
                let reason = format!(
                    "the namespace's providers may open up to {open} connections on this host, but their quota is \
                     {max}: lower their `connections`, or raise the quota with `weft quota put`"
                );
                found.push(Condition::of_object(ConditionKind::Quota, namespace, reason));
            }
        }
    }
}
