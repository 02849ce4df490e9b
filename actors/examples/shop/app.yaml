# A shop of six actors. README.md says what to try with it.
apiVersion: weft/v1
name: shop
protectCallers: true
description: Woven goods, sold by six actors

actors:
  # Answers HTTP: the page and the API. It keeps nothing itself.
  storefront:
    component: ../../../target/guests/storefront.wasm
    links:
      shop:api/catalog: { actor: catalog }
      shop:api/images: { actor: images }
      shop:api/orders: { actor: orders }
      shop:api/pricing: { actor: pricing }
      # The shop keeps selling if the recommender fails or is slow.
      shop:api/recommendations: { actor: recommender, timeout: 200ms, retries: 2, onFailure: error }

  # What the shop sells.
  catalog:
    component: ../../../target/guests/catalog.wasm
    links:
      wasi:keyvalue: { provider: goods, bucket: products }

  # What a customer pays: a pure function, so it has no links. pricing-sale.wasm is another one.
  pricing:
    component: ../../../target/guests/pricing.wasm

  # What customers bought.
  orders:
    component: ../../../target/guests/orders.wasm
    links:
      weft:sql: { provider: ledger }

  # Suggests the best sellers.
  recommender:
    component: ../../../target/guests/recommender.wasm
    links:
      shop:api/orders: { actor: orders }

  # Pictures, and thumbnails of them.
  images:
    component: ../../../target/guests/images.wasm
    links:
      wasi:keyvalue: { provider: pictures }

providers:
  goods: { capability: key-value, backend: redb }
  # Not linked at first: something to move the catalog to.
  spare: { capability: key-value, backend: memory }
  pictures: { capability: key-value, backend: redb }
  ledger: { capability: sql, backend: sqlite }

routes:
  - { actor: storefront, path: / }
