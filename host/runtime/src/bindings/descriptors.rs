//! Lets a guest open a file or a socket only if its app may have another [`Descriptor`].

use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::filesystem::{WasiFilesystem, WasiFilesystemView};
use wasmtime_wasi::sockets::WasiSocketsView as _;
use wasmtime_wasi::{TrappableError, p2, p3};
use weft_os::sockets::{MARK, next_descriptor, send_without_delay};
use weft_util::budget::Descriptor;

use super::function::begin_async;
use super::sockets::deny;
use crate::store::InstanceState;

/// A descriptor from the spare part counts until its invocation ends.
fn has_room(state: &mut InstanceState) -> bool {
    let descriptor = Descriptor::try_take(state.call().actor.name.app_prefix().trim_end_matches('/'));
    let has_room = descriptor.is_some();
    state
        .spare_descriptors
        .extend(descriptor.filter(Descriptor::is_spare));
    let actor = &state.call().actor;
    if !has_room && actor.may_log_failure() {
        tracing::warn!(
            actor = actor.name.as_str(),
            "an actor was refused a file or socket because too many are open; raise `ulimit -Hn`"
        );
    }
    has_room
}

/// Whether a descriptor is available for a socket. If the actor may not open sockets at all, logs how to allow them.
fn has_room_for_socket(state: &mut InstanceState, scheme: &str) -> bool {
    if state.wasi().sockets.is_none() {
        deny(state.call(), &format!("{scheme}://HOST:PORT"));
    }
    has_room(state)
}

/// Creates a TCP socket if there is room for it. The socket sends small writes at once, because WASI has no option for that, and
/// a request that takes two writes would otherwise wait 40 ms for an acknowledgement.
///
/// `swap_probes` sets a socket's number of keep-alive probes, and returns the previous number.
fn tcp_socket<T: 'static, E>(
    state: &mut InstanceState,
    create: impl FnOnce(&mut InstanceState) -> Result<Resource<T>, E>,
    swap_probes: impl Fn(&mut InstanceState, u32, u32) -> Option<u32>,
) -> Option<Result<Resource<T>, E>> {
    if !has_room_for_socket(state, "tcp") {
        return None;
    }

    let guess = next_descriptor();
    let created = create(state);
    if let Ok(socket) = &created {
        let mut usual = None;
        send_without_delay(guess, || {
            usual = swap_probes(state, socket.rep(), MARK);
            usual.is_some()
        });
        usual.and_then(|usual| swap_probes(state, socket.rep(), usual));
    }
    Some(created)
}

/// The result of opening something, or `refusal` if that was not tried.
fn opened<T, E: std::error::Error + Send + Sync + 'static>(
    tried: Option<Result<T, TrappableError<E>>>,
    refusal: E,
) -> wasmtime::Result<(Result<T, E>,)> {
    Ok((match tried {
        Some(Ok(handle)) => Ok(handle),
        Some(Err(error)) => Err(error.downcast()?),
        None => Err(refusal),
    },))
}

/// Replaces wasmtime's WASI 0.2 functions that open a file or a socket.
pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    use p2::bindings::filesystem::types::{ErrorCode::Quota, HostDescriptor as _};
    use p2::bindings::sockets::network::ErrorCode::NewSocketLimit;
    use p2::bindings::sockets::{
        tcp::HostTcpSocket as _, tcp_create_socket::Host as _, udp_create_socket::Host as _,
    };

    let mut tcp = linker.instance("wasi:sockets/tcp-create-socket@0.2.12")?;
    tcp.func_wrap("create-tcp-socket", |mut context, (family,)| {
        let state = context.data_mut();
        let create = |state: &mut InstanceState| state.sockets().create_tcp_socket(family);
        let swap_probes = |state: &mut InstanceState, socket: u32, count: u32| {
            let before = state
                .sockets()
                .keep_alive_count(Resource::new_borrow(socket))
                .ok()?;
            state
                .sockets()
                .set_keep_alive_count(Resource::new_borrow(socket), count)
                .ok()?;
            Some(before)
        };
        opened(tcp_socket(state, create, swap_probes), NewSocketLimit)
    })?;

    let mut udp = linker.instance("wasi:sockets/udp-create-socket@0.2.12")?;
    udp.func_wrap_async("create-udp-socket", |mut context, (family,)| {
        Box::new(async move {
            let state = context.data_mut();
            let tried = if has_room_for_socket(state, "udp") {
                Some(state.sockets().create_udp_socket(family).await)
            } else {
                None
            };
            opened(tried, NewSocketLimit)
        })
    })?;

    let mut files = linker.instance("wasi:filesystem/types@0.2.12")?;
    files.func_wrap_async(
        "[method]descriptor.open-at",
        |mut context, (folder, lookup, path, how, flags)| {
            Box::new(async move {
                let state = context.data_mut();
                let tried = if has_room(state) {
                    Some(state.filesystem().open_at(folder, lookup, path, how, flags).await)
                } else {
                    None
                };
                opened(tried, Quota)
            })
        },
    )
}

/// Replaces wasmtime's WASI 0.3 functions that open a file or a socket.
pub(super) fn add_to_async_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    use p3::bindings::filesystem::types::{ErrorCode::Quota, HostDescriptorWithStore as _};
    use p3::bindings::sockets::types::{ErrorCode::OutOfMemory, HostTcpSocket, HostUdpSocket};

    let mut sockets = linker.instance("wasi:sockets/types@0.3.0")?;
    sockets.func_wrap("[static]tcp-socket.create", |mut context, (family,)| {
        let state = context.data_mut();
        let create = |state: &mut InstanceState| HostTcpSocket::create(&mut state.sockets(), family);
        let swap_probes = |state: &mut InstanceState, socket: u32, count: u32| {
            let before = state
                .sockets()
                .get_keep_alive_count(Resource::new_borrow(socket))
                .ok()?;
            state
                .sockets()
                .set_keep_alive_count(Resource::new_borrow(socket), count)
                .ok()?;
            Some(before)
        };
        opened(tcp_socket(state, create, swap_probes), OutOfMemory)
    })?;

    sockets.func_wrap_async("[static]udp-socket.create", |mut context, (family,)| {
        Box::new(async move {
            let state = context.data_mut();
            let tried = if has_room_for_socket(state, "udp") {
                Some(HostUdpSocket::create(&mut state.sockets(), family).await)
            } else {
                None
            };
            opened(tried, OutOfMemory)
        })
    })?;

    let mut files = linker.instance("wasi:filesystem/types@0.3.0")?;
    files.func_wrap_concurrent(
        "[method]descriptor.open-at",
        |accessor, (folder, lookup, path, how, flags)| {
            Box::pin(async move {
                let _held = begin_async(accessor, &path)?;
                let files = accessor.with_getter::<WasiFilesystem>(WasiFilesystemView::filesystem);
                let tried = if accessor.with(|mut store| has_room(store.data_mut())) {
                    Some(WasiFilesystem::open_at(&files, folder, lookup, path, how, flags).await)
                } else {
                    None
                };
                opened(tried, Quota)
            })
        },
    )
}
