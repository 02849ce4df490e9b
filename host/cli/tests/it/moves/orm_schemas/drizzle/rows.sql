INSERT INTO customers (public_id, email) VALUES ('0b7e3c52-9d41-4f6a-8a57-3c2f1e6d9b10', 'kim@example.org');
INSERT INTO categories (slug, parent_id) VALUES ('rugs', 2), ('home', NULL);
INSERT INTO products (category_id, name, price, details) VALUES (1, 'Rug', 19.90, '{"size": [2, 3], "a": 1}');
