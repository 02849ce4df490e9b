//! `weft get members`: the members and the invitations of a joined lattice.

use weft_api::{LatticeMember, Members};

use crate::table::{Column, moment, or_dash, text};

pub(super) const COLUMNS: &[Column<LatticeMember>] = &[
    ("NAME", |member| text(&member.name)),
    ("ROLE", |member| text(&member.role)),
    ("REGION", |member| or_dash(member.region.as_ref())),
    ("ADDRESS", |member| or_dash(member.address.as_ref())),
    ("INVITED BY", |member| or_dash(member.invited_by.as_ref())),
    ("STATE", |member| text(&member.state)),
];

pub(super) fn rows(list: Members) -> Vec<LatticeMember> {
    let invitations = list.invitations.into_iter().map(|invitation| {
        let uses = invitation
            .uses_left
            .map_or("any number".to_owned(), |uses| uses.to_string());
        LatticeMember {
            name: invitation.name,
            role: invitation.role,
            state: format!("admits {uses} until {}", or_dash(moment(invitation.expires))),
            invited_by: Some(invitation.by),
            ..LatticeMember::default()
        }
    });

    list.members.into_iter().chain(invitations).collect()
}
