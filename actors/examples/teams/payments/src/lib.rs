//! Accepts payments by card, and declines all others.

use exports::app::payments::charges::{Guest, Method, Order, Receipt, State};

wit_bindgen::generate!({ world: "charges-actor" });

struct Actor;
export!(Actor);

impl Guest for Actor {
    fn charge(payer: String, payee: String, order: Order) -> Result<Receipt, String> {
        if payer == payee {
            return Err("the payer and the payee are the same".to_owned());
        }
        let state = match order.method {
            Method::Card => State::Paid,
            _ => State::Declined,
        };
        let cents = order.cents;
        Ok(Receipt { payer, state, cents })
    }
}
