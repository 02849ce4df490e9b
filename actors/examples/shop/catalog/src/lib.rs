//! The shop's products, in a key-value store.
//!
//! Each response names the provider that it came from and the provider's revision, which Weft adds to the actor's
//! configuration. You can therefore see when the catalog's link changes from one store to another.

wit_bindgen::generate!({
    world: "shop:catalog/catalog",
    path: [
        "../../../../wit/deps/config-rc1.wit",
        "../../../../wit/deps/keyvalue.wit",
        "../wit",
        "wit",
    ],
    additional_derives: [Clone, PartialEq],
    generate_all,
});

mod product;

use exports::shop::api::catalog::{Error, Found, Guest, Listing, Product};
use wasi::config::store as config;
use wasi::keyvalue::batch;
use wasi::keyvalue::store::{self, Bucket};

struct Catalog;

export!(Catalog);

/// The bucket to open in the linked store.
const BUCKET: &str = "default";
/// The configuration key under which Weft reports the linked provider.
const SOURCE_KEY: &str = "weft.link.wasi:keyvalue";
/// The most products that are listed. The limit is needed because the list is built in memory.
const PRODUCTS_LEN_MAX: usize = 500;

impl Guest for Catalog {
    fn get(id: String) -> Result<Found, Error> {
        let value = bucket()?.get(&id).map_err(failed)?;
        Ok(Found {
            product: value.map(|value| product::decoded(&id, &value)).transpose()?,
            source: source()?,
        })
    }

    fn list() -> Result<Listing, Error> {
        let bucket = bucket()?;
        let ids = ids(&bucket)?;
        let values = batch::get_many(&bucket, &ids).map_err(failed)?;
        let products = values
            .into_iter()
            // A product that was deleted after its key was read is `None`.
            .flatten()
            .map(|(id, value)| product::decoded(&id, &value));
        Ok(Listing {
            products: products.collect::<Result<_, _>>()?,
            source: source()?,
        })
    }

    fn put(product: Product) -> Result<String, Error> {
        product::check(&product)?;
        bucket()?
            .set(&product.id, &product::encoded(&product))
            .map_err(failed)?;
        source()
    }
}

fn bucket() -> Result<Bucket, Error> {
    // Unit tests run without a host, where calling an import aborts the process.
    if cfg!(not(target_family = "wasm")) {
        return Err(Error::Unavailable("there is no store outside a host".to_owned()));
    }
    store::open(BUCKET).map_err(failed)
}

/// Returns the sorted product ids. Duplicates are removed, because a store may list a key twice during concurrent
/// writes.
fn ids(bucket: &Bucket) -> Result<Vec<String>, Error> {
    let mut ids = Vec::new();
    let mut cursor = None;
    loop {
        let page = bucket.list_keys(cursor).map_err(failed)?;
        ids.extend(page.keys);
        cursor = page.cursor;
        if cursor.is_none() || ids.len() >= PRODUCTS_LEN_MAX {
            break;
        }
    }
    ids.sort();
    ids.dedup();
    ids.truncate(PRODUCTS_LEN_MAX);
    Ok(ids)
}

fn source() -> Result<String, Error> {
    let source = config::get(SOURCE_KEY)
        .map_err(|error| Error::Unavailable(format!("the configuration can't be read: {error}")))?;
    Ok(source.unwrap_or_else(|| "unknown".to_owned()))
}

fn failed(error: store::Error) -> Error {
    Error::Unavailable(format!("the store of products failed: {error}"))
}

#[cfg(test)]
mod tests {
    use super::{Catalog, Error, Guest as _};

    #[test]
    fn without_a_host_the_store_is_unavailable() {
        assert!(matches!(Catalog::list(), Err(Error::Unavailable(_))));
        assert!(matches!(
            Catalog::get("mug".to_owned()),
            Err(Error::Unavailable(_))
        ));
    }
}
