apiVersion: weft/v1
namespace: "-"
name: My Shop
actors:
  Catalog_1: { component: a.wasm }
  b:
    component: b.wasm
    links:
      shop:a/a: { actor: eu/default/shop/a }
      shop:c/c: { actor: Default/shop/a }
