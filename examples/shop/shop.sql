-- A small shop for SQLite: sqlite3 examples/shop/shop.db < examples/shop/shop.sql
DROP TABLE IF EXISTS products;
CREATE TABLE products (id INTEGER PRIMARY KEY, name TEXT, cents INTEGER, count INTEGER, shelf TEXT);
INSERT INTO products VALUES
    (40, 'oats', 149, 80, 'A1'),
    (41, 'tea', 250, 35, 'A4'),
    (42, 'honey', 499, 12, 'B2'),
    (43, 'olive oil', 899, 0, 'C1');
