//! Finds the request for which a shared instance (`instanceConcurrency`) calls the host.
//!
//! wasmtime puts the tasks of each request into one group, and reports when the guest enters and leaves a group.

use std::sync::Arc;

use parking_lot::Mutex;
use wasmtime::StoreContextMut;
use wasmtime::component::{TaskGroupHook, TaskGroupId};

use super::InstanceState;
use crate::invocation::Invocation;

/// The ended requests that a shared instance remembers. The later lines of earlier ones belong to the instance.
const ENDED_MAX: usize = 256;

/// The requests that share an instance.
#[derive(Default)]
pub(crate) struct SharedRequests {
    running: Vec<(TaskGroupId, Arc<Invocation>)>,
    /// The last requests that have ended, whose tasks may still log.
    ended: Vec<(TaskGroupId, Arc<Invocation>)>,
    /// `None` until the first request, so that other instances pay nothing for the hook.
    entered: Option<EnteredGroup>,
}

impl SharedRequests {
    /// Notes that the tasks in `group` serve `call`. None of them may have run yet.
    pub(crate) fn begin(
        mut store: StoreContextMut<'_, InstanceState>,
        group: TaskGroupId,
        call: &Arc<Invocation>,
    ) {
        let requests = &mut store.data_mut().requests;
        // wasmtime reuses the ids of finished groups.
        requests.running.retain(|(other, _)| *other != group);
        requests.running.push((group, call.clone()));

        if requests.entered.is_none() {
            let hook = requests.entered.insert(EnteredGroup::default()).clone();
            store.task_group_hook(hook);
        }
    }

    /// Notes that a request has ended.
    pub(crate) fn end(&mut self, call: &Arc<Invocation>) {
        let ended = self.running.extract_if(.., |(_, other)| Arc::ptr_eq(other, call));
        self.ended.extend(ended);
        self.ended.drain(..self.ended.len().saturating_sub(ENDED_MAX));
    }

    /// Releases the requests that have ended.
    pub(super) fn forget_ended(&mut self) {
        self.ended.clear();
    }

    /// The running request whose task the guest is in.
    #[inline]
    pub(super) fn current(&self) -> Option<&Arc<Invocation>> {
        self.entered_among(&self.running)
    }

    /// Like [`Self::current`], but a task that goes on after its response still belongs to its request.
    pub(crate) fn current_or_ended(&self) -> Option<&Arc<Invocation>> {
        self.current().or_else(|| self.entered_among(&self.ended))
    }

    fn entered_among<'a>(
        &self,
        requests: &'a [(TaskGroupId, Arc<Invocation>)],
    ) -> Option<&'a Arc<Invocation>> {
        let entered = (*self.entered.as_ref()?.0.lock())?;
        let (_, call) = requests.iter().rfind(|(group, _)| *group == entered)?;
        Some(call)
    }
}

/// The group whose task runs now.
#[derive(Clone, Default)]
struct EnteredGroup(Arc<Mutex<Option<TaskGroupId>>>);

impl TaskGroupHook for EnteredGroup {
    fn handle_start(&mut self, _: TaskGroupId) -> wasmtime::Result<()> {
        Ok(())
    }

    fn handle_enter(&mut self, group: TaskGroupId) -> wasmtime::Result<()> {
        *self.0.lock() = Some(group);
        Ok(())
    }

    fn handle_exit(&mut self, _: TaskGroupId) -> wasmtime::Result<()> {
        *self.0.lock() = None;
        Ok(())
    }

    fn handle_finish(&mut self, _: TaskGroupId) -> wasmtime::Result<()> {
        Ok(())
    }
}
