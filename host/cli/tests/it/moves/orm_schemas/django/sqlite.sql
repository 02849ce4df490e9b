-- Django 5.2 generated this schema from the models of a small shop.
CREATE TABLE "shop_customer" ("id" integer NOT NULL PRIMARY KEY AUTOINCREMENT, "public_id" char(32) NOT NULL UNIQUE, "email" varchar(254) NOT NULL UNIQUE, "name" varchar(100) NOT NULL, "is_active" bool NOT NULL, "created_at" datetime NOT NULL);
CREATE TABLE "shop_category" ("id" integer NOT NULL PRIMARY KEY AUTOINCREMENT, "slug" varchar(50) NOT NULL UNIQUE, "parent_id" bigint NULL REFERENCES "shop_category" ("id") DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE "shop_product" ("id" integer NOT NULL PRIMARY KEY AUTOINCREMENT, "category_id" bigint NOT NULL REFERENCES "shop_category" ("id") DEFERRABLE INITIALLY DEFERRED, "name" varchar(200) NOT NULL, "price" decimal NOT NULL, "stock" integer unsigned NOT NULL CHECK ("stock" >= 0), "details" text NULL CHECK ((JSON_VALID("details") OR "details" IS NULL)), CONSTRAINT "price_not_negative" CHECK ("price" >= '0'));
CREATE TABLE "shop_order" ("id" integer NOT NULL PRIMARY KEY AUTOINCREMENT, "customer_id" bigint NOT NULL REFERENCES "shop_customer" ("id") DEFERRABLE INITIALLY DEFERRED, "status" varchar(10) NOT NULL, "placed_at" datetime NOT NULL);
CREATE TABLE "shop_line" ("id" integer NOT NULL PRIMARY KEY AUTOINCREMENT, "order_id" bigint NOT NULL REFERENCES "shop_order" ("id") DEFERRABLE INITIALLY DEFERRED, "product_id" bigint NOT NULL REFERENCES "shop_product" ("id") DEFERRABLE INITIALLY DEFERRED, "quantity" smallint unsigned NOT NULL CHECK ("quantity" >= 0));
CREATE INDEX "shop_category_parent_id_901626c9" ON "shop_category" ("parent_id");
CREATE INDEX "shop_product_category_id_14d7eea8" ON "shop_product" ("category_id");
CREATE INDEX "shop_product_name_b8d5e94c" ON "shop_product" ("name");
CREATE UNIQUE INDEX "one_open_order" ON "shop_order" ("customer_id") WHERE "status" = 'open';
CREATE INDEX "shop_order_customer_id_f638df20" ON "shop_order" ("customer_id");
CREATE INDEX "shop_order_custome_2925ef_idx" ON "shop_order" ("customer_id", "placed_at" DESC);
CREATE UNIQUE INDEX "shop_line_order_id_product_id_f83f96da_uniq" ON "shop_line" ("order_id", "product_id");
CREATE INDEX "shop_line_order_id_6871eda7" ON "shop_line" ("order_id");
CREATE INDEX "shop_line_product_id_262622cf" ON "shop_line" ("product_id");
