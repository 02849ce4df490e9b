CREATE TABLE products (name TEXT PRIMARY KEY, cents BIGINT NOT NULL, stock BIGINT NOT NULL);
INSERT INTO products VALUES ('rug', 4900, 1000000), ('lamp', 1999, 1000000), ('loom', 89000, 3);

CREATE TABLE orders (
    id TEXT PRIMARY KEY,
    product TEXT NOT NULL REFERENCES products,
    quantity BIGINT NOT NULL,
    cents BIGINT NOT NULL,
    card TEXT NOT NULL,
    status TEXT NOT NULL DEFAULT 'pending'
);
