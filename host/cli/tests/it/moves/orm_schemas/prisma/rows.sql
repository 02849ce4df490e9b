INSERT INTO "Customer" ("publicId", email) VALUES ('0b7e3c52-9d41-4f6a-8a57-3c2f1e6d9b10', 'kim@example.org');
INSERT INTO "Category" (slug, "parentId") VALUES ('rugs', 2), ('home', NULL);
INSERT INTO "Product" ("categoryId", name, price, details) VALUES (1, 'Rug', 19.90, '{"size": [2, 3], "a": 1}');
INSERT INTO "Tag" VALUES ('sale');
INSERT INTO "_ProductToTag" VALUES (1, 'sale');
INSERT INTO "Order" ("customerId", "placedAt") VALUES (1, '2024-03-01T08:00:00.120+00:00');
INSERT INTO "Line" VALUES (1, 1, 2);
