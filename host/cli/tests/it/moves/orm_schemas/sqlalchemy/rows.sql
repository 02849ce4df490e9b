INSERT INTO customers (public_id, email) VALUES ('0b7e3c529d414f6a8a573c2f1e6d9b10', 'kim@example.org');
INSERT INTO categories (slug, parent_id) VALUES ('rugs', 2), ('home', NULL);
INSERT INTO products (category_id, name, price, details) VALUES (1, 'Rug', 19.90, '{"size": [2, 3], "a": 1}');
INSERT INTO orders (customer_id, placed_at) VALUES (1, '2024-03-01 08:00:00.000000');
INSERT INTO lines VALUES (1, 1, 2);
