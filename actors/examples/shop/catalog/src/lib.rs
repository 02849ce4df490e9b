//! The shop's products, in a key-value store.
//!
//! Each response names the provider that it came from and the provider's revision, which Weft adds to the actor's
//! configuration. You can therefore see when the catalog's link changes from one store to another.

weft_sdk::bindings!({
    world: "shop:catalog/catalog",
    path: ["../wit", "wit"],
    additional_derives: [Clone, PartialEq],
});

mod product;

use std::collections::BTreeSet;

use exports::shop::api::catalog::{Error, Found, Guest, Listing, Product};
use weft_sdk::{StoreError, config, kv};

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
        let value = kv::open(BUCKET)?.get(&id)?;
        Ok(Found {
            product: value.map(|value| product::decoded(&id, &value)).transpose()?,
            source: source()?,
        })
    }

    fn list() -> Result<Listing, Error> {
        let bucket = kv::open(BUCKET)?;
        // The set sorts the ids. It also removes duplicates, which a store may list during concurrent writes.
        let ids: BTreeSet<_> = bucket.keys().take(PRODUCTS_LEN_MAX).collect::<Result<_, _>>()?;
        let values = bucket.get_many(&Vec::from_iter(ids))?;
        let products = values.iter().map(|(id, value)| product::decoded(id, value));
        Ok(Listing {
            products: products.collect::<Result<_, _>>()?,
            source: source()?,
        })
    }

    fn put(product: Product) -> Result<String, Error> {
        product::check(&product)?;
        kv::open(BUCKET)?.set(&product.id, product::encoded(&product))?;
        source()
    }
}

fn source() -> Result<String, Error> {
    Ok(config::get(SOURCE_KEY)?.unwrap_or_else(|| "unknown".to_owned()))
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        Self::Unavailable(format!("the store of products failed: {error}"))
    }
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
