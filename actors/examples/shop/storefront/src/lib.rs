//! The shop's front end: a page, a JSON API, and pictures. It stores nothing; the other five actors do the work.
//!
//! `route.rs` maps requests to operations, `api.rs` carries them out, `http.rs` reads requests and sends responses.

wit_bindgen::generate!({
    world: "shop:storefront/storefront",
    path: ["../wit", "wit"],
    additional_derives: [Clone, PartialEq, serde::Serialize],
    generate_all,
});

mod answer;
mod api;
mod http;
mod input;
mod route;
mod seed;

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};

use answer::{Answer, Problem};
use route::Route;

wasip2::http::proxy::export!(Storefront);

struct Storefront;

const PAGE: &str = include_str!("page.html");

/// The size limit of a JSON body. The largest order, with fifty lines, is about 5 KB.
const JSON_LEN_MAX: usize = 64 * 1024;
/// The size limit of an upload. It is enough for a photo, and two copies fit into an instance's memory.
const PICTURE_LEN_MAX: usize = 16 * 1024 * 1024;

impl Guest for Storefront {
    fn handle(request: IncomingRequest, response_out: ResponseOutparam) {
        let answer = answer(&request).unwrap_or_else(Answer::from);
        http::send(response_out, &answer);
    }
}

fn answer(request: &IncomingRequest) -> Result<Answer, Problem> {
    let target = request.path_with_query().unwrap_or_default();
    let path = target.split('?').next().unwrap_or_default();
    let json = || http::body(request, JSON_LEN_MAX);
    match route::of(&request.method(), path)? {
        Route::Page => Ok(Answer::page(PAGE)),
        Route::Products => api::products(),
        Route::Product(id) => api::product(id),
        Route::PutProduct(id) => api::put_product(id, &json()?),
        Route::Rule => Ok(api::rule()),
        Route::Quote => api::quote(&json()?),
        Route::Cart => api::cart(&json()?),
        Route::PlaceOrder => api::place_order(&json()?),
        Route::Order(id) => api::order(id),
        Route::Orders => api::orders(),
        Route::Sales => api::sales(),
        Route::PutImage => api::put_image(&http::body(request, PICTURE_LEN_MAX)?),
        Route::Image(id) => api::image(id),
        Route::Seed => seed::run(),
    }
}
