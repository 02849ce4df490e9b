//! The loader's only path to the interfaces that guests import.
//!
//! wasmtime instantiates its generic code for each of about 600 host functions, which is most of this crate's machine code. rustc
//! generates code for everything that a `pub async fn` calls, even in a build of unit tests. The loader therefore calls through a trait
//! object that only [`Loader::new`](super::Loader::new) names, so that this code is generated once.

use std::borrow::Cow;

use wasmtime::component::{Component, Linker};
use wasmtime::{Engine, Result};
use weft_engine::component::imports::ActorImport;
use weft_engine::engine::Abi;

use crate::store::InstanceState;
use crate::{bindings, call};

pub(super) trait Interfaces: Sync {
    /// A linker with the interfaces that many components of `abi` import.
    fn common(&self, engine: &Engine, abi: Abi) -> Result<Linker<InstanceState>>;

    /// Adds the less common interfaces that `component` imports, and its `imports` from other actors.
    fn add_imported(
        &self,
        linker: &mut Cow<'_, Linker<InstanceState>>,
        component: &Component,
        imports: &[ActorImport],
        abi: Abi,
    ) -> Result<()>;

    /// Replaces the imports that a start-up must not use.
    fn seal(&self, linker: &mut Linker<InstanceState>, component: &Component) -> Result<()>;
}

pub(super) struct HostInterfaces;

impl Interfaces for HostInterfaces {
    fn common(&self, engine: &Engine, abi: Abi) -> Result<Linker<InstanceState>> {
        match abi {
            Abi::Sync => bindings::linker(engine),
            Abi::Async => bindings::async_linker(engine),
        }
    }

    fn add_imported(
        &self,
        linker: &mut Cow<'_, Linker<InstanceState>>,
        component: &Component,
        imports: &[ActorImport],
        abi: Abi,
    ) -> Result<()> {
        bindings::add_imported(linker, &component.component_type(), abi)?;
        for (number, import) in imports.iter().enumerate() {
            call::add_to_linker(linker.to_mut(), number, import)?;
        }
        Ok(())
    }

    fn seal(&self, linker: &mut Linker<InstanceState>, component: &Component) -> Result<()> {
        bindings::sealed::seal(linker, component)
    }
}
