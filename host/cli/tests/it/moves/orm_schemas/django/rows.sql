INSERT INTO shop_customer (public_id, email, name, is_active, created_at) VALUES ('0b7e3c529d414f6a8a573c2f1e6d9b10', 'kim@example.org', 'Kim', TRUE, '2024-02-29 10:00:00.120000');
INSERT INTO shop_category (slug, parent_id) VALUES ('rugs', 2), ('home', NULL);
INSERT INTO shop_product (category_id, name, price, stock, details) VALUES (1, 'Rug', 19.90, 3, '{"size": [2, 3], "a": 1}');
INSERT INTO shop_order (customer_id, status, placed_at) VALUES (1, 'open', '2024-03-01 08:00:00');
INSERT INTO shop_line (order_id, product_id, quantity) VALUES (1, 1, 2);
