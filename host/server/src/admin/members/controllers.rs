//! Lists, removes and replaces controllers, and transfers leadership.
//!
//! Changes that would leave no reachable majority are rejected. These requests are forwarded to the leader; see
//! `lattice`.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use weft_api::{Controller, ControllerName, Controllers, ReplaceController};
use weft_control::{Member, NodeId, Role, Status};
use weft_lattice::envelope::Standing;
use weft_mesh::{Mesh, silence};

use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::transport::problem::{JsonBody, Problem};

/// Raft abandons a transfer of the lead that takes longer than an election, so the transfer is repeated.
const TRANSFER_TRIES: usize = 4;
const TRANSFER_WAIT: Duration = Duration::from_secs(2);

type Answer = Result<Json<Controllers>, Problem>;

/// Lists the controllers.
pub(crate) async fn list(State(admin): State<Admin>) -> Answer {
    let (mesh, status) = status_of(&admin)?;
    Ok(Json(describe(&admin, mesh, &status)))
}

/// Removes a controller.
pub(crate) async fn remove(
    State(admin): State<Admin>,
    sender: Sender,
    JsonBody(request): JsonBody<ControllerName>,
) -> Answer {
    let (_, status) = status_of(&admin)?;
    let removed = find(&status, &request.name)?;
    if removed.role == Role::Voter {
        refuse_without_majority(&status, removed, 0)?;
    }
    change(&admin, &sender, &[removed.id], &[]).await
}

/// Replaces a controller by a learner.
pub(crate) async fn replace(
    State(admin): State<Admin>,
    sender: Sender,
    JsonBody(request): JsonBody<ReplaceController>,
) -> Answer {
    let (_, status) = status_of(&admin)?;
    // A host that has lost its data folder is a member twice.
    let active = status
        .members
        .iter()
        .find(|member| member.name == request.by && member.is_active == Some(true));
    let added = active
        .map_or_else(|| find(&status, &request.by), Ok)
        .map_err(|mut unknown| {
            unknown.detail +=
                ": start the new host with --controller, or if it has just started, try again in a moment";
            unknown
        })?;

    let removed = match find(&status, &request.name) {
        Ok(removed) if removed.id == added.id && added.role == Role::Voter => {
            return list(State(admin)).await;
        }
        Ok(removed) if removed.id == added.id => {
            let detail = format!(
                "{} can't replace itself: name the controller that it replaces first",
                added.name
            );
            return Err(Problem::new(StatusCode::CONFLICT, "controllers", detail));
        }
        // The host has become a voter without help, or it was never more than a learner.
        Ok(removed)
            if removed.name == added.name && (added.role == Role::Voter || removed.role == Role::Learner) =>
        {
            return change(&admin, &sender, &[removed.id], &[]).await;
        }
        Ok(removed) => removed,
        // The request is a repeat of a replacement that has already completed.
        Err(_) if added.role == Role::Voter => return list(State(admin)).await,
        Err(unknown) => return Err(unknown),
    };

    if added.role == Role::Voter {
        let detail = format!(
            "{} is already a voter: start another host with --controller, or remove {} with `weft \
             controller remove {}`",
            added.name, removed.name, removed.name
        );
        return Err(Problem::new(StatusCode::CONFLICT, "controllers", detail));
    }
    if added.role == Role::Learner && added.is_active == Some(false) {
        let detail = format!("{} can't be reached: start it first", added.name);
        return Err(Problem::new(StatusCode::CONFLICT, "controllers", detail));
    }
    if added.is_learning() {
        let detail = format!("{} is still catching up: try again in a moment", added.name);
        return Err(Problem::new(StatusCode::CONFLICT, "controllers", detail));
    }
    refuse_without_majority(&status, removed, usize::from(added.role == Role::Learner))?;

    change(&admin, &sender, &[removed.id], &[added.id]).await
}

/// Makes another controller the leader.
pub(crate) async fn transfer(
    State(admin): State<Admin>,
    sender: Sender,
    JsonBody(request): JsonBody<ControllerName>,
) -> Answer {
    let (mesh, status) = status_of(&admin)?;
    let next = find(&status, &request.name)?;
    if next.role == Role::Learner || next.is_active == Some(false) {
        let detail = format!(
            "{} can't become the leader: it must be a reachable voter",
            next.name
        );
        return Err(Problem::new(StatusCode::CONFLICT, "controllers", detail));
    }

    let store = mesh.controllers().store().ok_or_else(no_controller)?;
    tracing::info!(
        by = sender.as_str(),
        to = next.name,
        "transferring leadership to another controller"
    );

    let mut status = store.status();
    for _ in 0..TRANSFER_TRIES {
        store.transfer(next.id).await;
        let led = status.wait_for(|status| status.leader == Some(next.id));
        if tokio::time::timeout(TRANSFER_WAIT, led)
            .await
            .is_ok_and(|led| led.is_ok())
        {
            return list(State(admin)).await;
        }
    }

    let detail = format!(
        "{} has not become the leader in time: see `weft get controllers`, and try again",
        next.name
    );
    Err(Problem::new(StatusCode::CONFLICT, "controllers", detail))
}

fn no_controller() -> Problem {
    let detail = "this host is not a controller, and no controller can be reached";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no-controller", detail)
}

fn status_of(admin: &Admin) -> Result<(&Mesh, Status), Problem> {
    let alone = || {
        let detail = "this host is not in a lattice, so there are no controllers";
        Problem::new(StatusCode::CONFLICT, "no-lattice", detail)
    };
    let mesh = admin.status.mesh.as_deref().ok_or_else(alone)?;
    let mut status = mesh.controllers().status().ok_or_else(no_controller)?;
    let others = mesh.members();
    for member in &mut status.members {
        // A stopping host announces its departure before Raft marks it as inactive.
        let mut named = others.iter().filter(|other| other.host.name == member.name);
        let is_available = named.any(|other| matches!(other.standing, Standing::Alive | Standing::Suspect))
            || member.name == mesh.name.as_str();
        member.is_active = member.is_active.map(|is_active| is_active && is_available);
    }
    Ok((mesh, status))
}

fn find<'s>(status: &'s Status, name: &str) -> Result<&'s Member, Problem> {
    // If two members share a name, prefer the inactive member, which is the copy that the host has lost.
    let mut found = status.members.iter().filter(|member| member.name == name);
    let first = found.next();
    let other = found.find(|member| member.is_active == Some(false));
    other.or(first).ok_or_else(|| {
        let names: Vec<_> = status.members.iter().map(|member| member.name.as_str()).collect();
        let detail = format!(
            "no controller is called `{name}`; the controllers are {}",
            names.join(", ")
        );
        Problem::new(StatusCode::NOT_FOUND, "unknown-name", detail)
    })
}

fn voters(status: &Status) -> impl Iterator<Item = &Member> {
    status.members.iter().filter(|member| member.role == Role::Voter)
}

/// Returns how many more voters can fail if `gone` stops, or `None` if the remaining voters are not a majority.
fn spare(status: &Status, gone: Option<NodeId>) -> Option<usize> {
    let active = voters(status).filter(|member| member.is_active == Some(true) && Some(member.id) != gone);
    active.count().checked_sub(voters(status).count() / 2 + 1)
}

fn refuse_without_majority(status: &Status, removed: &Member, added: usize) -> Result<(), Problem> {
    let left: Vec<_> = voters(status).filter(|member| member.id != removed.id).collect();
    let active = left
        .iter()
        .filter(|member| member.is_active == Some(true))
        .count()
        + added;
    let left = left.len() + added;
    if left > 0 && active > left / 2 {
        return Ok(());
    }
    let detail = match left {
        0 => format!("{} is the only voter: add another controller first", removed.name),
        _ => format!(
            "without {} only {active} of {left} voters could be reached, so there would be no majority: start the \
             unreachable controllers first",
            removed.name
        ),
    };
    Err(Problem::new(StatusCode::CONFLICT, "controllers", detail))
}

async fn change(admin: &Admin, sender: &Sender, removed: &[NodeId], added: &[NodeId]) -> Answer {
    let (mesh, status) = status_of(admin)?;
    let store = mesh.controllers().store().ok_or_else(no_controller)?;
    if removed.iter().any(|node| status.node == Some(*node)) {
        let detail =
            "this controller is the leader: run `weft controller transfer NAME` first, then try again";
        return Err(Problem::new(StatusCode::CONFLICT, "controllers", detail));
    }

    if !store.replace(removed, added).await {
        let detail = "another change to the set of controllers is in progress: try again in a moment";
        return Err(Problem::new(StatusCode::CONFLICT, "controllers", detail));
    }

    let mut status = store.status();
    let is_done = |status: &Status| !status.members.iter().any(|member| removed.contains(&member.id));
    // Drop the result at once, because it holds a lock on the status that would block the controller.
    let is_late = tokio::time::timeout(
        std::time::Duration::from_secs(10),
        status.wait_for(|now| is_done(now)),
    )
    .await
    .is_err();
    if is_late {
        let detail = "no majority has confirmed the membership change yet: check its progress with `weft get controllers`";
        return Err(Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "no-controller",
            detail,
        ));
    }

    tracing::info!(by = sender.as_str(), ?removed, ?added, "changed the controllers");
    let status = store.status().borrow().clone();
    let names: Vec<_> = status.members.iter().map(|member| member.name.as_str()).collect();
    let message = format!("the controllers are {}", names.join(", "));
    weft_control_plane::events::record(store, sender.as_str(), "controller", None, &message).await;

    Ok(Json(describe(admin, mesh, &status)))
}

fn describe(admin: &Admin, mesh: &Mesh, status: &Status) -> Controllers {
    let desired = admin.services.deployer.progress().desired;
    let homes = mesh.homes().counts(&desired);
    let leader = status.leader_name().map(str::to_owned);
    let members = mesh.members();

    // A drained voter may stop at any moment, until it has restarted.
    let is_drained = |name: &str| {
        let cordon = name
            .parse()
            .ok()
            .and_then(|name: weft_compose::HostName| desired.cordons.get(&name));
        let run = cordon
            .filter(|cordon| cordon.drain)
            .and_then(|cordon| cordon.run.as_deref());
        members
            .iter()
            .any(|host| host.is_available() && Some(host.host.address.as_str()) == run)
    };
    let drained: Vec<_> = status
        .voters()
        .map(|voter| voter.name.as_str())
        .filter(|name| is_drained(name))
        .collect();

    let controllers = status.members.iter().map(|member| {
        let others_drained = drained.iter().filter(|name| **name != member.name).count();
        let host = members.iter().find(|host| host.host.name == member.name);
        let is_leader = Some(member.id) == status.leader;
        let stored = homes.iter().find(|(home, _)| home.as_str() == member.name);

        let needed = if let Some((_, count)) = stored {
            Some(match count {
                1 => "it has the data of a provider".to_owned(),
                count => format!("it has the data of {count} providers"),
            })
        } else if member.role == Role::Voter && spare(status, Some(member.id)).is_none() {
            Some("without it there is no majority".to_owned())
        } else if member.role == Role::Voter && spare(status, Some(member.id)) < Some(others_drained) {
            Some(format!(
                "without it there is no majority once {} has stopped after its drain",
                drained.join(", ")
            ))
        } else {
            None
        };

        Controller {
            name: member.name.clone(),
            id: member.id.to_string(),
            role: match member.role {
                _ if is_leader => "leader",
                Role::Voter => "voter",
                Role::Learner => "learner",
            }
            .to_owned(),
            version: host.map(|host| host.details.version.clone()),
            active: member.is_active,
            behind: member.behind,
            needed: needed.filter(|_| member.is_active != Some(false)),
            fault: silence(status, member, &mesh.settings),
        }
    });
    let mut controllers: Vec<_> = controllers.collect();
    controllers.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));

    Controllers {
        controllers,
        may_fail: leader
            .as_ref()
            .and_then(|_| spare(status, None))
            .unwrap_or_default(),
        leader,
    }
}
