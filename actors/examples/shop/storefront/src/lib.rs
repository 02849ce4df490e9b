//! The shop's front end: a page, a JSON API, and pictures. It stores nothing; the other five actors do the work.
//!
//! `route.rs` maps requests to operations, and `api.rs` carries them out.

weft_sdk::bindings!({
    world: "shop:storefront/storefront",
    path: ["../wit", "wit"],
    additional_derives: [Clone, PartialEq, serde::Serialize],
});

mod answer;
mod api;
mod input;
mod route;
mod seed;

use weft_sdk::http::{Body, Request, Response};

use answer::{Answer, Problem};
use route::Route;

weft_sdk::serve!(handle);

const PAGE: &str = include_str!("page.html");

/// The size limit of a JSON body. The largest order, with fifty lines, is about 5 KB.
const JSON_LEN_MAX: usize = 64 * 1024;
/// The size limit of an upload. It is enough for a photo, and two copies fit into an instance's memory.
const PICTURE_LEN_MAX: usize = 16 * 1024 * 1024;

async fn handle(request: Request<Body>) -> weft_sdk::Result<Response<Vec<u8>>> {
    let answer = answer(request).await.unwrap_or_else(Answer::from);
    let mut response = Response::builder().status(answer.status);
    for (name, value) in answer.headers {
        response = response.header(name, value);
    }
    Ok(response.body(answer.body)?)
}

async fn answer(request: Request<Body>) -> Result<Answer, Problem> {
    let (head, body) = request.into_parts();
    match route::of(head.method.as_str(), head.uri.path())? {
        Route::Page => Ok(Answer::page(PAGE)),
        Route::Products => api::products(),
        Route::Product(id) => api::product(id),
        Route::PutProduct(id) => api::put_product(id, &read(body, JSON_LEN_MAX).await?),
        Route::Rule => Ok(api::rule()),
        Route::Quote => api::quote(&read(body, JSON_LEN_MAX).await?),
        Route::Cart => api::cart(&read(body, JSON_LEN_MAX).await?),
        Route::PlaceOrder => api::place_order(&read(body, JSON_LEN_MAX).await?),
        Route::Order(id) => api::order(id),
        Route::Orders => api::orders(),
        Route::Sales => api::sales(),
        Route::PutImage => api::put_image(&read(body, PICTURE_LEN_MAX).await?),
        Route::Image(id) => api::image(id),
        Route::Seed => seed::run(),
    }
}

async fn read(body: Body, len_max: usize) -> Result<Vec<u8>, Problem> {
    let bytes = weft_sdk::http::read_limited(body, len_max).await;
    let bytes = bytes.map_err(|_| Problem::malformed("the body broke off".to_owned()))?;
    bytes.ok_or_else(|| Problem::too_large(len_max))
}
