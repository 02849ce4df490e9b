//! Decides which interfaces a call from the lattice may reach.
//!
//! A host forwards calls for NATS clients and for actors, and those calls arrive on the subjects of hosts. The subject
//! therefore does not prove that a host is the author of a call. Every host checks the call against [`check`], both where
//! the call enters the lattice and where it ends.

use weft_api::protocol::{ADDRESS, API};
use weft_compose::ActorName;
use weft_ingress::lattice_http::HTTP;
use weft_lattice::envelope::{Failure, FailureKind};
use weft_lattice::rpc::CallOrigin;
use weft_remote::WATCH;

/// The packages that hosts serve themselves. A prefix also covers interfaces that later versions add.
const HOST_PACKAGE: &str = "weft:host/";
const PROVIDER_PACKAGE: &str = "weft:provider/";

/// Checks that a call with this origin and caller may use `interface`.
///
/// # Errors
/// The failure to return to the caller. The call has not started.
pub(crate) fn check(origin: CallOrigin, caller: &str, interface: &str) -> Result<(), Failure> {
    let is_of_host = interface.starts_with(HOST_PACKAGE);
    let (kind, reason) = match origin {
        CallOrigin::Front | CallOrigin::Forwarded
            if is_of_host || interface.starts_with(PROVIDER_PACKAGE) =>
        {
            (
                FailureKind::Denied,
                "a client may call only the interfaces that an actor exports".to_owned(),
            )
        }
        CallOrigin::ApiRead | CallOrigin::ApiWrite if ![API, ADDRESS].contains(&interface) => {
            (FailureKind::NotFound, format!("this subject serves only {API}"))
        }
        // An actor may watch keys and send HTTP requests to another actor. Both services check the caller's app themselves.
        CallOrigin::Host
            if is_of_host && ![WATCH, HTTP].contains(&interface) && caller.parse::<ActorName>().is_ok() =>
        {
            (
                FailureKind::Denied,
                "an actor may not call the internal interfaces of hosts".to_owned(),
            )
        }
        _ => return Ok(()),
    };
    let detail = format!("`{interface:.64}` is not served on this subject: {reason}");
    Err(Failure::not_started(kind, detail))
}

#[cfg(test)]
mod tests {
    use weft_ingress::invoker::SCHEDULE;
    use weft_remote::{BLOB_STORE, KEY_VALUE, MIGRATION, PARTS, SQL};

    use super::*;
    use crate::serve::service::RECORDS;

    #[test]
    fn each_origin_reaches_exactly_its_interfaces() {
        let senders = [
            (CallOrigin::Host, "eu-1"),
            (CallOrigin::Host, "default/shop/cart"),
            (CallOrigin::Front, "eu-1"),
            (CallOrigin::Forwarded, "front:eu-1"),
            (CallOrigin::ApiRead, "eu-1"),
            (CallOrigin::ApiWrite, "eu-1"),
        ];
        // The columns are a host, an actor, a client, a forwarded client, a tool that reads and a tool that writes.
        for (interface, expected) in [
            (API, "y---yy"),
            (ADDRESS, "y---yy"),
            (RECORDS, "y-----"),
            (HTTP, "yy----"),
            (SCHEDULE, "y-----"),
            (MIGRATION, "y-----"),
            ("weft:host/future@2.0.0", "y-----"),
            (WATCH, "yy----"),
            (KEY_VALUE, "yy----"),
            (SQL, "yy----"),
            (BLOB_STORE, "yy----"),
            (PARTS, "yy----"),
            ("shop:api/pricing@0.1.0", "yyyy--"),
        ] {
            let found =
                senders.map(|(origin, caller)| check(origin, caller, interface).map_or('-', |()| 'y'));
            assert_eq!(String::from_iter(found), expected, "{interface}");
        }
    }
}
