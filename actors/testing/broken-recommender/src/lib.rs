//! A recommender for the shop that traps, hangs or computes indefinitely, depending on the first product in the cart.

wit_bindgen::generate!({
    path: "../../examples/shop/wit",
    inline: "package test:guest; world guest { export shop:api/recommendations@0.1.0; }",
    world: "test:guest/guest",
    generate_all,
});

use std::time::Duration;

struct Broken;

export!(Broken);

impl exports::shop::api::recommendations::Guest for Broken {
    fn recommend(cart: Vec<String>) -> Result<Vec<String>, String> {
        match cart.first().map(String::as_str) {
            Some("rug") => panic!("the recommender is broken"),
            Some("scarf") => weft_guest_support::sleep(Duration::from_secs(3_600)),
            Some("yarn") => while std::hint::black_box(true) {},
            _ => {}
        }
        Ok(vec!["hammock".to_owned()])
    }
}
