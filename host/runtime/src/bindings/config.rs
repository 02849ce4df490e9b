//! `wasi:config` in its three drafts, which have the same functions: the actor's configuration, and its links' targets.

use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Lift, Linker, Lower};

use weft_compose::platform;

use crate::link::LINK_KEYS;
use crate::store::InstanceState;

const STORE: &str = "wasi:config/store";
/// Its name in the first draft.
const RUNTIME: &str = "wasi:config/runtime";

/// The errors of the interface. Reading a table in memory causes none.
#[derive(Debug, ComponentType, Lift, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "upstream")]
    Upstream(String),
    #[component(name = "io")]
    Io(String),
}

pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let store = platform::versions(STORE).iter().map(|version| (STORE, version));
    let runtime = platform::versions(RUNTIME)
        .iter()
        .map(|version| (RUNTIME, version));
    for (interface, version) in store.chain(runtime) {
        let mut instance = linker.instance(&format!("{interface}@{version}"))?;
        instance.func_wrap("get", get)?;
        instance.func_wrap("get-all", get_all)?;
    }
    Ok(())
}

type Context<'a> = StoreContextMut<'a, InstanceState>;

fn get(context: Context<'_>, (key,): (String,)) -> wasmtime::Result<(Result<Option<String>, Error>,)> {
    let call = context.data().call();
    if key.starts_with(LINK_KEYS) {
        call.start_up
            .must_repeat("it asks for the target of a link, which can change while the actor runs");
    }

    let config = &call.target().links.config;
    let found = config.binary_search_by(|(known, _)| known.as_str().cmp(&key));
    Ok((Ok(found.ok().map(|at| config[at].1.clone())),))
}

type Pairs = Vec<(String, String)>;

fn get_all(context: Context<'_>, (): ()) -> wasmtime::Result<(Result<Pairs, Error>,)> {
    Ok((Ok(context.data().call().target().links.config.to_vec()),))
}
