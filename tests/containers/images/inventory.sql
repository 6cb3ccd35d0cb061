CREATE SCHEMA inventory;

CREATE TABLE inventory.customers (id serial PRIMARY KEY, name varchar(100) NOT NULL, email varchar(100));
CREATE TABLE inventory.products (id serial PRIMARY KEY, name varchar(100) NOT NULL, weight float);
ALTER TABLE inventory.customers REPLICA IDENTITY FULL;
ALTER TABLE inventory.products REPLICA IDENTITY FULL;

INSERT INTO inventory.customers (name, email) VALUES ('Alena', 'alena@example.com'), ('Bohumil', NULL);
INSERT INTO inventory.products (name, weight) VALUES ('canoe', 31.5);
