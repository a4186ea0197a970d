-- A small shop for PostgreSQL with wal_level=logical. database.sh starts one, and runs this file.
CREATE TABLE products (id int PRIMARY KEY, name text, category text, cents int, stock int);
INSERT INTO products VALUES
    (40, 'oats', 'food', 149, 80),
    (41, 'tea', 'drinks', 250, 35),
    (42, 'honey', 'food', 499, 12),
    (43, 'olive oil', 'food', 899, 0);

-- The cache may read the table and the log.
CREATE ROLE cache LOGIN REPLICATION;
GRANT SELECT ON products TO cache;
CREATE PUBLICATION larder FOR TABLE products;
