CREATE TABLE customers (
    id   integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    name text NOT NULL,
    city text
);

CREATE TABLE orders (
    id       integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    customer integer NOT NULL REFERENCES customers ON DELETE CASCADE,
    total    numeric(10, 2) NOT NULL,
    placed   timestamptz NOT NULL DEFAULT now()
);

INSERT INTO customers (name, city) VALUES ('Alena', 'Praha'), ('Bohumil', 'Kolín'), ('Cecílie', NULL);
INSERT INTO orders (customer, total) VALUES (1, 249.90), (1, 19.00), (2, 1200.50);
