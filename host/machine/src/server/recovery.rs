//! Continues the lattice on a surviving server after machines are permanently lost, even if these had most of the votes.
//!
//! Each request derives its step from the present state, so a command can be repeated at any moment:
//!
//! 1. If the survivors have no majority, this server becomes the only controller. The other servers then join it.
//! 2. One change of the roster revokes all lost machines, and gives the replicated stores up if those have lost their majority.
//! 3. The leader's rounds complete the evictions.

use std::collections::BTreeSet;

use weft_lattice::control::ControlStore as _;
use weft_mesh::Mesh;
use weft_observability::step;
use weft_observability::trace::step::traced;
use weft_os::clock::seconds_now;

use super::ServerState;
use super::situation::Situation;
use crate::error::{Result, not_yet, refuse};
use crate::port::{Recovery, RecoveryPlan};
use crate::roster::{Member, Role, Stage};

impl ServerState {
    pub(super) async fn check_recovery(&self, order: &Recovery) -> Result<RecoveryPlan> {
        self.plan_recovery(order, &self.situation().await?)
    }

    fn plan_recovery(&self, order: &Recovery, situation: &Situation) -> Result<RecoveryPlan> {
        let mesh = &self.host()?.mesh;

        let plan = situation.recovery(&self.name, order)?;
        if let Some(commit) = plan.continues_from {
            check_copies(mesh, situation, commit)?;
        }
        Ok(plan)
    }

    pub(super) async fn recover(&self, by: &str, order: &Recovery) -> Result<()> {
        let situation = self.situation().await?;
        let plan = self.plan_recovery(order, &situation)?;
        if plan.loses_data() && !order.discards_data {
            refuse!("the recovery would give up stores, which requires --discard-data");
        }

        if let Some(commit) = plan.continues_from {
            self.continue_alone(by, commit).await?;
            not_yet!("{} takes the control store over", self.name);
        }
        if !plan.machines.is_empty() {
            self.revoke_lost(by, &plan, &situation).await?;
        }

        self.led_store()?;
        let roster = self.roster();
        if let Some((name, _)) = roster
            .members
            .iter()
            .find(|(name, member)| order.names(name, member))
        {
            let reason = self.waits.lock().of_members.get(name).cloned();
            not_yet!(
                "{}",
                reason.unwrap_or_else(|| format!("the eviction of {name} is under way"))
            );
        }
        situation.check_no_restart()
    }

    async fn continue_alone(&self, by: &str, commit: u64) -> Result<()> {
        let _turn = self.turn.lock().await;
        let Some(store) = self.host()?.mesh.controllers().store() else {
            refuse!(
                "{} was removed from the controllers: restart it, or run this command on another server",
                self.name
            );
        };
        // Another request has come first, or the lost servers have returned.
        if store.index().0 != commit {
            return Ok(());
        }

        let former = store.origin().store.clone();
        traced(step!("recover control store"), store.continue_alone()).await?;
        tracing::warn!(
            by,
            former,
            commit,
            "this server continues the control store without the lost controllers"
        );
        Ok(())
    }

    async fn revoke_lost(&self, by: &str, plan: &RecoveryPlan, situation: &Situation) -> Result<()> {
        // An election must never pass for the loss of the stores.
        let lost = BTreeSet::from_iter(plan.machines.iter().cloned());
        let had_replicas = situation
            .store_servers()
            .into_iter()
            .any(|name| lost.contains(name));
        if had_replicas && !plan.loses_replicated_stores && !situation.stores_work_without(&lost) {
            not_yet!(
                "the replicated stores elect their leaders; if this lasts, a store has lost most of its replicas, and `weft lattice evict \
                 NAME --lost --discard-data` gives all replicated stores up"
            );
        }

        self.change(by, |roster| {
            if !roster.servers().eq(situation.roster.servers()) {
                not_yet!("the servers have just changed");
            }
            for name in &lost {
                roster.advance(name, Stage::Revoked, seconds_now());
            }

            let revoked = format!("these lost machines are revoked: {}", plan.machines.join(", "));
            if !plan.loses_replicated_stores {
                return Ok(revoked);
            }
            roster.jetstream.region = None;
            roster.jetstream.capacity = None;
            Ok(format!("{revoked}; the replicated stores are given up"))
        })
        .await
    }
}

/// Checks that no host has a later copy of the records than `commit`, because a recovery replaces all copies.
fn check_copies(mesh: &Mesh, situation: &Situation, commit: u64) -> Result<()> {
    let members = mesh.members();
    let mut running = members.iter().filter(|member| member.is_available());
    let Some(newer) = running.find(|member| member.details.applied > commit) else {
        return Ok(());
    };

    let name = &newer.host.name;
    if situation.nats_of(name).is_some() {
        // A server that is behind serves another host's copy until it has caught up.
        refuse!(
            "the server {name} serves newer records than this server has stored, so nothing was changed: run this command on {name}"
        );
    }
    refuse!(
        "the host {name} has newer records than any server, so nothing was changed: save them with `weft controller export` on that \
         machine, stop its host, and repeat this command; then repeat the last changes"
    )
}

impl Recovery {
    /// Whether the order names the member, or the region of a server. A host that has lost the servers of its region is silent
    /// even if it still accepts writes, so only its name evicts it.
    fn names(&self, name: &str, member: &Member) -> bool {
        member.role.is_machine()
            && self
                .lost
                .iter()
                .any(|lost| lost == name || member.role == Role::Server && *lost == member.region)
    }
}

impl Situation {
    /// The remaining steps of a recovery on the server `own`.
    fn recovery(&self, own: &str, order: &Recovery) -> Result<RecoveryPlan> {
        let lost = self.lost_machines(order)?;
        let has_leader = self.reports.values().any(|report| report.leads);
        let continues_from = if has_leader || self.has_majority_without(&lost) {
            None
        } else {
            Some(self.newest_commit(own, &lost)?)
        };

        let files = lost
            .iter()
            .flat_map(|name| self.stores.get(name).into_iter().chain(self.leftovers.get(name)));
        let (gone, staying): (Vec<_>, Vec<_>) = self
            .store_servers()
            .into_iter()
            .partition(|name| lost.contains(*name));
        Ok(RecoveryPlan {
            stores: files.flatten().cloned().collect(),
            loses_replicated_stores: !gone.is_empty() && gone.len() >= staying.len(),
            machines: lost.into_iter().collect(),
            continues_from,
        })
    }

    /// The machines that `order` names and that are not revoked yet, if none of them answers.
    fn lost_machines(&self, order: &Recovery) -> Result<BTreeSet<String>> {
        let machines = || {
            self.roster
                .members
                .iter()
                .filter(|(_, member)| member.role.is_machine())
        };
        for label in &order.lost {
            let mut revoked = self
                .roster
                .revoked
                .values()
                .filter(|revoked| revoked.role.is_machine());
            let was_known =
                revoked.any(|revoked| revoked.name == *label || revoked.region.as_ref() == Some(label));
            if !was_known && !machines().any(|(name, member)| name == label || member.region == *label) {
                refuse!("the lattice has no machine or region `{label:.64}`: `weft get members` lists them");
            }
        }

        let lost =
            machines().filter(|(name, member)| order.names(name, member) && member.stage != Stage::Revoked);
        let lost = BTreeSet::from_iter(lost.map(|(name, _)| name.clone()));
        if let Some(name) = lost.iter().find(|name| self.runs(name)) {
            refuse!(
                "{name} still answers, so nothing was changed: name only lost machines; if it has just stopped, try again in a minute"
            );
        }
        Ok(lost)
    }

    /// The last commit of the server `own`, if no other server that stays can have a later one.
    fn newest_commit(&self, own: &str, lost: &BTreeSet<String>) -> Result<u64> {
        let mut staying = self.roster.servers().filter(|(name, ..)| !lost.contains(*name));
        if let Some((silent, ..)) =
            staying.find(|(name, ..)| !self.reports.contains_key(*name) || !self.hosts.contains_key(*name))
        {
            refuse!(
                "the server {silent} does not answer either, and may have newer records, so nothing was changed: start it, or add it to \
                 --lost if it is permanently lost"
            );
        }

        let commit = self.reports.get(own).map_or(0, |report| report.commit);
        match self.reports.iter().max_by_key(|(_, report)| report.commit) {
            Some((name, newest)) if newest.commit > commit => refuse!(
                "the server {name} has newer records (commit {}) than this server (commit {commit}), so nothing was changed: run this \
                 command on {name}",
                newest.commit
            ),
            _ => Ok(commit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::situation::tests::lattice;

    fn outcome(situation: &Situation, own: &str, lost: &str) -> String {
        let order = Recovery {
            lost: lost.split(' ').map(str::to_owned).collect(),
            discards_data: false,
        };
        match situation.recovery(own, &order) {
            Err(refusal) => refusal.to_string(),
            Ok(plan) => format!(
                "evicts {}; alone: {}; loses data: {}",
                plan.machines.join(" "),
                plan.continues_from.is_some(),
                plan.loses_data()
            ),
        }
    }

    #[test]
    fn recovery_takes_only_the_steps_that_the_loss_needs() {
        let two_regions = "eu=a eu=b eu=c us=x us=y";
        for (servers, down, lost, expected) in [
            ("eu=a us=x", "a", "eu", "evicts a; alone: true; loses data: false"),
            (
                "eu=a eu=b eu=x",
                "a",
                "a",
                "evicts a; alone: false; loses data: false",
            ),
            (
                "eu=a eu=b eu=x",
                "a b",
                "a b",
                "evicts a b; alone: true; loses data: true",
            ),
            (
                two_regions,
                "a b c",
                "eu",
                "evicts a b c; alone: true; loses data: true",
            ),
            (two_regions, "y", "y", "evicts y; alone: false; loses data: false"),
            (two_regions, "a b", "eu", "c still answers"),
            (two_regions, "a b c", "eu us", "x still answers"),
            (two_regions, "a b c", "a b", "c does not answer either"),
            (two_regions, "a b c", "europe", "no machine or region `europe`"),
        ] {
            let found = outcome(&lattice(servers, down), "x", lost);
            assert!(found.contains(expected), "{servers}, {down}, {lost}: {found}");
        }
    }

    #[test]
    fn only_the_survivor_with_the_newest_records_continues() {
        let mut situation = lattice("eu=a us=x us=y ap=z", "a x");
        situation.reports.get_mut("z").unwrap().commit = 8;

        assert!(outcome(&situation, "y", "a x").contains("run this command on z"));
        assert!(outcome(&situation, "z", "a x").contains("alone: true"));
    }

    #[test]
    fn a_host_is_evicted_only_by_its_own_name() {
        let mut situation = lattice("eu=a us=x", "a");
        let host = Member {
            role: Role::Host,
            nats: None,
            ..situation.roster.members["a"].clone()
        };
        std::sync::Arc::make_mut(&mut situation.roster)
            .members
            .insert("w".to_owned(), host);

        assert!(outcome(&situation, "x", "eu").starts_with("evicts a;"));
        assert!(outcome(&situation, "x", "eu w").starts_with("evicts a w;"));
    }

    #[test]
    fn files_on_a_lost_machine_count_as_data() {
        let mut situation = lattice("eu=a us=x", "a");
        situation
            .leftovers
            .insert("a".to_owned(), vec!["carts".to_owned()]);

        assert!(outcome(&situation, "x", "a").ends_with("loses data: true"));
    }
}
