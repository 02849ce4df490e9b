//! Renews the logins of a member, and its list of servers. The member proves its key, so its login may already have expired.

use tokio::sync::watch;
use weft_control_plane::view::LatticeSettings;
use weft_lattice::transport::nats::User;
use weft_os::clock::seconds_now;

use crate::error::Result;
use crate::folder::{CREDENTIALS, MEMBER, MemberFolder, Membership};
use crate::port::{Client, Renewed, Request};

/// Whether a third of `lifetime_s` has passed. So has a lifetime that has not begun, because the clock was wrong at the last renewal.
pub(crate) fn is_due(expires: u64, lifetime_s: u64) -> bool {
    expires.saturating_sub(seconds_now()).abs_diff(lifetime_s) >= lifetime_s / 3
}

/// When the member's login expires, in seconds since 1970. A missing login has expired.
pub(crate) fn expiry(folder: &MemberFolder) -> u64 {
    User::read(&folder.path(CREDENTIALS)).map_or(0, |user| user.expires.unwrap_or(u64::MAX))
}

pub(crate) fn are_logins_due(folder: &MemberFolder, member: &Membership) -> bool {
    let expires = expiry(folder);
    member
        .lifetime_s
        .map_or(expires == 0, |lifetime_s| is_due(expires, lifetime_s))
}

/// Asks a server about the member, and saves the answer.
pub(crate) async fn renew(client: &Client, folder: &MemberFolder, member: &Membership) -> Result<Renewed> {
    let wants_logins = are_logins_due(folder, member);
    let renewed: Renewed = client.ask(&Request::Renew { wants_logins }).await?;
    save(folder, &renewed)?;
    Ok(renewed)
}

pub(crate) fn save(folder: &MemberFolder, renewed: &Renewed) -> Result<()> {
    if let Some(logins) = &renewed.logins {
        folder.save_logins(logins)?;
        tracing::info!("renewed the login for NATS");
    }
    folder.save(MEMBER, &renewed.membership)
}

/// The member with the current servers, as far as they answer. The host of a machine keeps its folder current itself.
pub async fn current(folder: &MemberFolder, member: Membership) -> Result<Membership> {
    if member.role.is_machine() {
        return Ok(member);
    }

    let renewed = renew(&Client::of(folder, &member)?, folder, &member).await;
    Ok(renewed.map_or(member, |renewed| renewed.membership))
}

/// The settings with which a person's command connects. A valid login is used even if no server confirms it.
pub async fn settings_for_command(folder: &MemberFolder, member: &Membership) -> Result<LatticeSettings> {
    let urls = match renew(&Client::of(folder, member)?, folder, member).await {
        Ok(renewed) => {
            let mut urls = renewed.membership.urls();
            urls.sort_by_key(|url| *url != renewed.by.url());
            urls
        }
        Err(error)
            if matches!(error, crate::Error::Evicted | crate::Error::Forgotten)
                || expiry(folder) <= seconds_now() =>
        {
            return Err(error);
        }
        Err(_) => member.urls(),
    };

    folder.settings(member, watch::channel(urls).1)
}
