//! Recommends the shop's best sellers.

weft_sdk::bindings!({
    world: "shop:recommender/recommender",
    path: ["../wit", "wit"],
});

use std::cmp::Reverse;

use exports::shop::api::recommendations::Guest;
use shop::api::orders::{self, Sold};

struct Recommender;

export!(Recommender);

const RECOMMENDED_MAX: usize = 3;

impl Guest for Recommender {
    fn recommend(cart: Vec<String>) -> Result<Vec<String>, String> {
        let sales = orders::sales().map_err(|error| format!("the sales are unknown: {error}"))?;
        Ok(best_sellers(sales, &cart))
    }
}

fn best_sellers(mut sales: Vec<Sold>, cart: &[String]) -> Vec<String> {
    sales.retain(|sold| !cart.contains(&sold.product));
    sales.sort_by_key(|sold| Reverse(sold.counted));
    sales
        .into_iter()
        .take(RECOMMENDED_MAX)
        .map(|sold| sold.product)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recommends_the_best_sellers_that_are_not_in_the_cart() {
        let sales = [
            ("rug", 9),
            ("scarf", 2),
            ("towel", 5),
            ("yarn", 1),
            ("hammock", 3),
        ]
        .map(|(product, counted)| Sold {
            product: product.to_owned(),
            counted,
            summed: counted,
        });
        assert_eq!(
            best_sellers(sales.into(), &["rug".to_owned()]),
            ["towel", "hammock", "scarf"]
        );
    }
}
