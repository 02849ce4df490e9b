-- SQLAlchemy 2.1 generated this schema from the models of a small shop.
CREATE TABLE customers (
	id INTEGER NOT NULL,
	public_id CHAR(32),
	email VARCHAR(254) NOT NULL,
	is_active BOOLEAN DEFAULT 1 NOT NULL,
	created_at DATETIME DEFAULT CURRENT_TIMESTAMP,
	PRIMARY KEY (id),
	UNIQUE (public_id),
	UNIQUE (email)
);
CREATE TABLE categories (
	id INTEGER NOT NULL,
	slug VARCHAR(50) NOT NULL,
	parent_id INTEGER,
	PRIMARY KEY (id),
	FOREIGN KEY(parent_id) REFERENCES categories (id) ON DELETE SET NULL
);
CREATE UNIQUE INDEX ix_categories_slug ON categories (slug);
CREATE TABLE products (
	id INTEGER NOT NULL,
	category_id INTEGER NOT NULL,
	name TEXT NOT NULL,
	price NUMERIC(10, 2) NOT NULL,
	stock INTEGER DEFAULT '0' NOT NULL,
	details JSON,
	PRIMARY KEY (id),
	CONSTRAINT price_not_negative CHECK (price >= 0),
	FOREIGN KEY(category_id) REFERENCES categories (id)
);
CREATE TABLE orders (
	id INTEGER NOT NULL,
	customer_id INTEGER NOT NULL,
	status VARCHAR(4) DEFAULT 'open' NOT NULL,
	placed_at DATETIME NOT NULL,
	PRIMARY KEY (id),
	FOREIGN KEY(customer_id) REFERENCES customers (id) ON DELETE CASCADE
);
CREATE INDEX ix_orders_customer_id ON orders (customer_id);
CREATE TABLE lines (
	order_id INTEGER NOT NULL,
	product_id INTEGER NOT NULL,
	quantity SMALLINT NOT NULL,
	PRIMARY KEY (order_id, product_id),
	FOREIGN KEY(order_id) REFERENCES orders (id) ON DELETE CASCADE,
	FOREIGN KEY(product_id) REFERENCES products (id)
);
