//! Finds the effects of a change on the links that lead to its app, and on the app's own links.

use weft_lattice::codec::{Fit, FunctionType, Severity};
use weft_runtime::link::check::{InterfaceFit, Misfit};

use super::{Comparison, Review, has_wrong_results};
use crate::deploy::BY_MANIFEST;
use crate::link_fit::{Caller, Target};

/// Lists the parameters that move from the signature `deployed` to the signature `new`. A caller may have other names than
/// either, so comparing it with `new` is not enough. A caller that has the new names is not affected.
pub(super) fn moved_parameters(
    function: (&str, &str),
    caller: &str,
    deployed: &str,
    new: &str,
) -> Vec<Misfit> {
    let names = |signature| FunctionType::parse(signature).map(|ty| ty.names);
    if deployed == new || names(caller) == names(new) {
        return Vec::new();
    }
    let mut moved = Misfit::of_function(
        &Fit::of(deployed, new),
        function,
        ["the deployed revision", "the new revision"],
    );
    moved.retain(|misfit| misfit.severity == Severity::WrongResults);
    moved
}

impl Comparison<'_> {
    /// Checks the links from other apps. A caller is named only if the app admits it, before or after the change.
    pub(super) fn check_callers(&self, review: &mut Review) {
        for &caller in &self.incoming {
            let [before, after] =
                [self.before, self.after].map(|revision| revision.target(&caller.link.target));
            let [was_admitted, is_admitted] =
                [before, after].map(|target| target.is_some_and(|target| target.admits(caller)));
            if !was_admitted && !is_admitted || was_admitted && is_admitted && has_same_exports(before, after)
            {
                continue;
            }
            let old = self.descriptions.misfits(caller, before).unwrap_or_default();
            let Some(new) = self.descriptions.misfits(caller, after) else {
                review.broken.insert(format!(
                    "{} may fail, because no reachable host has its component to compare with",
                    caller.actor.name
                ));
                continue;
            };
            let mut added = Misfit::added(&old, &new);
            if let Some(after) = after.filter(|_| is_admitted) {
                self.note_conversions(before.map(|before| (caller, before)), caller, after, review);

                if !has_wrong_results(&new) && !has_wrong_results(&old) {
                    added.extend(
                        before
                            .and_then(|before| self.moved(caller, before, after))
                            .unwrap_or_default(),
                    );
                }
            }
            let Some(text) = caller.trouble(&added) else {
                continue;
            };
            let is_revoked = after.is_some() && !is_admitted;
            if is_revoked || self.is_started_together(caller) && !has_wrong_results(&added) {
                review.warnings.insert(format!("after this change, {text}"));
            } else {
                review.note(&added, text);
            }
        }
    }

    /// Whether `weft up` deploys both the app and its caller, which it does one after the other.
    fn is_started_together(&self, caller: Caller<'_>) -> bool {
        let app = self.desired.apps.get(&caller.actor.name.app_name());
        self.proposal.by == BY_MANIFEST && app.is_some_and(|app| app.by == BY_MANIFEST)
    }

    /// The parameters of the caller's functions that move between two revisions of its target.
    fn moved(&self, caller: Caller<'_>, before: Target<'_>, after: Target<'_>) -> Option<Vec<Misfit>> {
        let revisions = [
            self.descriptions.exporter(before)?,
            self.descriptions.exporter(after)?,
        ];
        let mut moved = Vec::new();
        for import in self.descriptions.imports(caller)? {
            for function in &import.functions {
                let signatures = revisions
                    .map(|revision| revision.signature(revision.serving(&import.interface)?, &function.name));
                if let [Some(deployed), Some(new)] = signatures {
                    moved.extend(moved_parameters(
                        (&import.interface, &function.name),
                        &function.signature,
                        deployed,
                        new,
                    ));
                }
            }
        }
        Some(moved)
    }

    /// Checks the app's own links. During a rollout of another app, a link must fit both of its revisions.
    pub(super) fn check_own_links(&self, review: &mut Review) {
        for caller in self
            .after
            .callers()
            .filter(|caller| caller.has_types() || caller.link.interface.is_http())
        {
            let (name, Some(app)) = (&caller.link.target, caller.target_app()) else {
                continue;
            };

            let former = self
                .before
                .actors
                .get(&caller.actor.name)
                .and_then(|(actor, links)| {
                    Caller::of_actor(actor, links).find(|former| {
                        former.link.interface == caller.link.interface && former.link.target == *name
                    })
                });

            if app == *self.proposal.app {
                let targets = [self.before, self.after].map(|revision| revision.target(name));
                self.check_own_link(former, caller, targets, "", review);
                self.check_mixed_revisions(former, targets, review);
                continue;
            }

            self.check_own_link(
                former,
                caller,
                [Target::deployed(self.desired, name); 2],
                "",
                review,
            );

            if let Some(canary) = self.canaries.get(&app) {
                let when = format!("in the revision that {app} is rolling out, ");
                self.check_own_link(former, caller, [canary.target(name); 2], &when, review);

                let is_unchanged =
                    former.is_some_and(|former| former.actor.component == caller.actor.component);
                let revisions = Target::deployed(self.desired, name)
                    .zip(canary.target(name))
                    .filter(|(_, new)| new.admits(caller) && !is_unchanged);
                let moved =
                    revisions.and_then(|(deployed, new)| caller.trouble(&self.moved(caller, deployed, new)?));
                review.wrong.extend(moved.map(|text| format!("{when}{text}")));
            }
        }
    }

    /// `former` is the link before the change, and `when` begins each message.
    fn check_own_link(
        &self,
        former: Option<Caller<'_>>,
        caller: Caller<'_>,
        [before, after]: [Option<Target<'_>>; 2],
        when: &str,
        review: &mut Review,
    ) {
        let has_same_imports = former
            .is_some_and(|former| self.descriptions.imports(former) == self.descriptions.imports(caller));
        if has_same_imports && has_same_exports(before, after) {
            return;
        }
        let old = former
            .and_then(|former| self.descriptions.misfits(former, before))
            .unwrap_or_default();
        let unknown = || {
            vec![Misfit::of_link(
                "no reachable host has the components to compare".to_owned(),
            )]
        };
        let new = self.descriptions.misfits(caller, after).unwrap_or_else(unknown);
        review.unfit.extend(
            caller
                .trouble(&Misfit::added(&old, &new))
                .map(|text| format!("{when}{text}")),
        );
        if let Some(after) = after.filter(|after| after.admits(caller)) {
            self.note_conversions(former.zip(before), caller, after, review);
        }
    }

    /// Finds parameters that move at both ends of a link at once. The two ends do not always switch at the same moment.
    fn check_mixed_revisions(
        &self,
        former: Option<Caller<'_>>,
        targets: [Option<Target<'_>>; 2],
        review: &mut Review,
    ) {
        if let (Some(former), [Some(before), Some(after)]) = (former, targets)
            && let Some(text) = self
                .moved(former, before, after)
                .and_then(|moved| Misfit::summary(&moved))
        {
            match after {
                Target::Actor(_) => review.mixed_actors = Some(text),
                Target::Provider(_) => review.mixed_provider = Some(text),
            }
        }
    }

    /// How the imports of all links between the caller and `target` fit.
    fn fits_of<'a>(&'a self, caller: Caller<'a>, target: Target<'a>) -> Vec<InterfaceFit<'a>> {
        let to_target = Caller::of_actor(caller.actor, caller.links)
            .filter(|other| other.link.target == caller.link.target);
        Vec::from_iter(
            to_target
                .filter_map(|other| self.descriptions.fits(other, target))
                .flatten(),
        )
    }

    /// `former` are both ends of the link before the change.
    fn note_conversions(
        &self,
        former: Option<(Caller<'_>, Target<'_>)>,
        caller: Caller<'_>,
        target: Target<'_>,
        review: &mut Review,
    ) {
        let fits = self.fits_of(caller, target);
        let erased_before = InterfaceFit::erased_fields(
            &former
                .map(|(caller, target)| self.fits_of(caller, target))
                .unwrap_or_default(),
        );

        let is_temporary =
            caller.actor.name.app_name() != *self.proposal.app && self.is_started_together(caller);
        let target = caller.link.target.name().unwrap_or_default();
        let caller = &caller.actor.name;
        let erased = InterfaceFit::erased_fields(&fits)
            .into_iter()
            .filter(|text| !is_temporary && !erased_before.contains(text));
        review
            .erasing
            .extend(erased.map(|text| format!("{caller} calls {target}: {text}")));

        let renamed = fits.iter().flat_map(InterfaceFit::renamed_optional_parameters);
        review.warnings.extend(renamed.map(|text| {
            format!(
                "{caller} calls {target}: {text}, and arguments are passed by position; update the caller, unless both \
                names mean the same thing"
            )
        }));
    }
}

fn has_same_exports(before: Option<Target<'_>>, after: Option<Target<'_>>) -> bool {
    match (before, after) {
        (Some(Target::Actor(before)), Some(Target::Actor(after))) => before.component == after.component,
        (Some(Target::Provider(before)), Some(Target::Provider(after))) => {
            (before.capability, &before.exports) == (after.capability, &after.exports)
        }
        _ => before.is_none() && after.is_none(),
    }
}
