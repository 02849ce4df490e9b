//! Deletes the records of faults that have ended, and records an event for each.
//!
//! Each host also ends a fault by its own clock, so a fault ends in time even if the lattice has no leader.

use tokio::time::sleep;
use weft_compose::encoding::decode;
use weft_compose::injection::FaultRecord;
use weft_lattice::control::{Expected, Transaction};

use super::{Leader, POLL_INTERVAL, logged};
use crate::desired::Desired;
use crate::events::{BY_LATTICE, with_event};
use crate::mesh::seconds_now;

impl Leader {
    pub(super) async fn end_faults(&self) {
        loop {
            let desired = self.wait_for(|desired| !desired.faults.is_empty()).await;
            for (key, fault) in &desired.faults {
                if self.leads() && has_ended(fault, &desired) {
                    self.end_fault(key, &desired).await;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletes a fault, unless an operator has replaced it meanwhile.
    async fn end_fault(&self, key: &str, desired: &Desired) -> Option<()> {
        let control = self.deployer.control();
        let entry = logged("read a fault", control.get(key).await)??;
        let fault = decode::<FaultRecord>(key, &entry.value)
            .ok()
            .filter(|fault| has_ended(fault, desired))?;
        let transaction = Transaction::by(BY_LATTICE)
            .expect(key, Expected::Modified(entry.modified))
            .delete(key);
        let message = format!("the {} has ended", fault.subject());
        let transaction = with_event(transaction, "fault", Some(&fault.actor.app_name()), &message);
        logged("end a fault", control.commit(transaction).await).map(drop)
    }
}

fn has_ended(fault: &FaultRecord, desired: &Desired) -> bool {
    seconds_now() >= fault.until || !desired.actors.contains_key(&fault.actor)
}
