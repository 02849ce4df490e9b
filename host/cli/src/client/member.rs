//! Finds the lattice that this user or this machine has joined, so that commands need no flags.

use std::path::{Path, PathBuf};

use weft_machine::folder::{MemberFolder, Membership};
use weft_machine::renewal::settings_for_command;

use super::admin::{AdminClient, Endpoint};
use crate::failure::{Exit, Failure, member_failure};

/// The data folder of `weft.service`.
pub(crate) const SERVICE_DATA: &str = "/var/lib/weft";

/// The folder in which this user joins by default.
pub(crate) fn user_data() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").filter(|folder| !folder.is_empty());
    state
        .map(|folder| Path::new(&folder).join("weft"))
        .or_else(|| Some(data_in_home(&std::env::home_dir()?)))
}

pub(crate) fn data_in_home(home: &Path) -> PathBuf {
    home.join(".local/state/weft")
}

/// The data folder of this user's member, or else of this machine's member if the user may read it.
pub(crate) fn default_data() -> Option<PathBuf> {
    let mut folders = user_data().into_iter().chain([SERVICE_DATA.into()]);
    folders.find(|data| MemberFolder::of(data).has_keys())
}

/// The member in `data`, if it has no host and therefore connects over NATS.
pub(crate) fn person_in(data: &Path) -> Result<Option<Membership>, Failure> {
    let member = MemberFolder::of(data).membership().map_err(member_failure)?;
    Ok(member.filter(|member| !member.role.is_machine()))
}

/// A client for the data folder of a host or of a person. `namespace` confines a person's requests.
pub(crate) fn client(data: &Path, namespace: Option<&str>) -> Result<AdminClient, Failure> {
    let Some(person) = person_in(data)? else {
        return AdminClient::new(data);
    };

    let settings = block_on(settings_for_command(&MemberFolder::of(data), &person))?;
    let namespace = namespace.or(person.role.namespace()).map(str::to_owned);
    AdminClient::of(Endpoint::Lattice(Box::new(settings), namespace))
}

/// Runs requests to the port of a server.
pub(crate) fn block_on<T>(
    requests: impl Future<Output = Result<T, weft_machine::Error>>,
) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::new(Exit::Failed, &error))?;
    runtime.block_on(requests).map_err(member_failure)
}
