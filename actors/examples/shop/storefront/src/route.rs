//! Maps the method and path of a request to an operation.

use crate::answer::Problem;

/// The operations of the shop's front end.
#[derive(Debug, PartialEq)]
pub(crate) enum Route<'a> {
    Page,
    Products,
    Product(&'a str),
    PutProduct(&'a str),
    Rule,
    Quote,
    Cart,
    PlaceOrder,
    Order(&'a str),
    Orders,
    Sales,
    PutImage,
    Image(&'a str),
    Seed,
}

pub(crate) fn of<'a>(method: &str, path: &'a str) -> Result<Route<'a>, Problem> {
    let parts: Vec<_> = path.trim_matches('/').split('/').collect();
    let allowed = match (method, parts.as_slice()) {
        ("GET", [""]) => return Ok(Route::Page),
        (_, [""]) => "GET",
        ("GET", ["api", "products"]) => return Ok(Route::Products),
        (_, ["api", "products"]) => "GET",
        ("GET", ["api", "products", id]) => return Ok(Route::Product(id)),
        ("PUT", ["api", "products", id]) => return Ok(Route::PutProduct(id)),
        (_, ["api", "products", _]) => "GET, PUT",
        ("GET", ["api", "rule"]) => return Ok(Route::Rule),
        (_, ["api", "rule"]) => "GET",
        ("POST", ["api", "quotes"]) => return Ok(Route::Quote),
        (_, ["api", "quotes"]) => "POST",
        ("POST", ["api", "cart"]) => return Ok(Route::Cart),
        (_, ["api", "cart"]) => "POST",
        ("GET", ["api", "orders"]) => return Ok(Route::Orders),
        ("POST", ["api", "orders"]) => return Ok(Route::PlaceOrder),
        (_, ["api", "orders"]) => "GET, POST",
        ("GET", ["api", "orders", id]) => return Ok(Route::Order(id)),
        (_, ["api", "orders", _]) => "GET",
        ("GET", ["api", "sales"]) => return Ok(Route::Sales),
        (_, ["api", "sales"]) => "GET",
        ("POST", ["api", "images"]) => return Ok(Route::PutImage),
        (_, ["api", "images"]) => "POST",
        ("POST", ["api", "seed"]) => return Ok(Route::Seed),
        (_, ["api", "seed"]) => "POST",
        ("GET", ["images", id]) => return Ok(Route::Image(id)),
        (_, ["images", _]) => "GET",
        _ => return Err(Problem::not_found(format!("there is nothing at {path}"))),
    };
    Err(Problem::method(allowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_what_is_asked_for() {
        for (method, path, route) in [
            ("GET", "/", Route::Page),
            ("GET", "", Route::Page),
            ("GET", "/api/products", Route::Products),
            ("GET", "/api/products/", Route::Products),
            ("GET", "/api/products/scarf", Route::Product("scarf")),
            ("PUT", "/api/products/scarf", Route::PutProduct("scarf")),
            ("GET", "/api/rule", Route::Rule),
            ("POST", "/api/quotes", Route::Quote),
            ("POST", "/api/cart", Route::Cart),
            ("POST", "/api/orders", Route::PlaceOrder),
            ("GET", "/api/orders", Route::Orders),
            ("GET", "/api/orders/0000-0000", Route::Order("0000-0000")),
            ("GET", "/api/sales", Route::Sales),
            ("POST", "/api/images", Route::PutImage),
            ("GET", "/images/0a1b", Route::Image("0a1b")),
            ("POST", "/api/seed", Route::Seed),
        ] {
            assert_eq!(of(method, path).unwrap(), route);
        }
    }

    #[test]
    fn tells_a_wrong_path_from_a_wrong_method() {
        for path in ["/api", "/api/products/scarf/price", "/nothing", "/images"] {
            assert_eq!(of("GET", path).unwrap_err().status, 404, "{path}");
        }
        let problem = of("DELETE", "/api/products/scarf").unwrap_err();
        assert_eq!((problem.status, problem.allow), (405, Some("GET, PUT")));
    }
}
