//! Builds the routing table of a snapshot or of a rollout's new revision.

use std::collections::{HashMap, HashSet};

use weft_compose::trigger::route::options::RouteOptions;
use weft_compose::{ActorName, RouteRecord, Trigger};
use weft_runtime::callee::Callee;
use weft_runtime::routes::{Route, Routes};

use super::LoadedRoutes;
use crate::condition::Condition;
use crate::desired::Desired;
use crate::reconcile::triggers;

impl LoadedRoutes {
    pub(crate) fn table<'t>(
        &self,
        desired: &Desired,
        triggers: impl Iterator<Item = &'t Trigger>,
        actors: &HashMap<ActorName, Callee>,
        found: &mut Vec<Condition>,
    ) -> Routes {
        let routes = triggers.filter_map(|trigger| Some((trigger.as_route()?, trigger)));
        let mut routes: Vec<(&RouteRecord, &Trigger)> = routes.collect();
        // There is one record per claim, so a route with three methods has three.
        routes.sort_by(|(a, _), (b, _)| {
            (&a.host, &a.path, a.exact, &a.headers, &a.methods)
                .cmp(&(&b.host, &b.path, b.exact, &b.headers, &b.methods))
        });
        routes.dedup();

        let mut built = Vec::with_capacity(routes.len());
        let actors_with = |has: fn(&RouteOptions) -> bool| -> HashSet<&ActorName> {
            routes
                .iter()
                .filter(|(record, _)| has(&record.options))
                .filter_map(|(record, _)| record.actor.as_ref())
                .collect()
        };
        let pushing = actors_with(|options| options.push.is_some());
        let guarded = actors_with(RouteOptions::is_guarded);

        for (record, trigger) in &routes {
            let actor = record.actor.as_ref();
            let target = actor.and_then(|actor| actors.get(actor).copied());
            if let (Some(actor), None) = (actor, target) {
                found.push(triggers::failed(trigger, format!("{actor} is not deployed")));
                // A guarded route stays, so that its requests do not reach a wider route without the guard.
                if !record.options.is_guarded() {
                    continue;
                }
            }

            let speaks_grip = actor.is_some_and(|actor| pushing.contains(actor));
            let is_plain = record.options.is_empty()
                && !speaks_grip
                && actor.is_none_or(|actor| !guarded.contains(actor));
            match Route::of(record, target) {
                Ok(route) => built.push(Route {
                    web: (!is_plain).then(|| self.web_route(desired, record, speaks_grip)),
                    ..route
                }),
                Err(reason) => found.push(triggers::failed(trigger, reason)),
            }
        }

        Routes::new(built)
    }
}
