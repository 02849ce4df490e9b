//! The templates that are loaded. All apps with the same code share one, which contains no state of any of them.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use wasmtime::component::Component;

use crate::digest::Digest;

/// The number of large templates that stay loaded without an app. Each has an open file and some megabytes of tables.
const RECENT_MAX: usize = 8;
/// A smaller template is loaded in less than a millisecond. An interpreter has 30 MB.
const RECENT_LEN_MIN: usize = 8 << 20;

#[derive(Default)]
pub(super) struct Templates {
    loaded: Mutex<HashMap<Digest, Weak<Component>>>,
    /// The large templates that were used last, oldest first.
    recent: Mutex<VecDeque<Arc<Component>>>,
    turns: Mutex<HashMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

impl Templates {
    /// Returns the template `key` if it is loaded into `engine`.
    pub(super) fn get(&self, engine: &wasmtime::Engine, key: Digest) -> Option<Arc<Component>> {
        let template = self.loaded.lock().get(&key)?.upgrade();
        let template = template.filter(|template| wasmtime::Engine::same(template.engine(), engine))?;

        self.note_use(&template);
        Some(template)
    }

    pub(super) fn insert(&self, key: Digest, template: Component) -> Arc<Component> {
        let template = Arc::new(template);
        self.note_use(&template);

        let mut loaded = self.loaded.lock();
        loaded.retain(|_, other| other.strong_count() > 0);
        loaded.insert(key, Arc::downgrade(&template));
        template
    }

    fn note_use(&self, template: &Arc<Component>) {
        let mut recent = self.recent.lock();
        // A pool that was outgrown is released with its last component.
        recent.retain(|other| {
            !Arc::ptr_eq(other, template) && wasmtime::Engine::same(other.engine(), template.engine())
        });

        let range = template.image_range();
        if range.end.addr() - range.start.addr() >= RECENT_LEN_MIN {
            recent.push_back(template.clone());
        }
        if recent.len() > RECENT_MAX {
            recent.pop_front();
        }
    }

    pub(super) fn len(&self) -> usize {
        let loaded = self.loaded.lock();
        loaded
            .values()
            .filter(|template| template.strong_count() > 0)
            .count()
    }

    /// Waits until no other task adds a component with the template `key`, so that it is compiled only once.
    pub(super) async fn turn(&self, key: Digest) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = turns.get(&key).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(key, Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }
}
