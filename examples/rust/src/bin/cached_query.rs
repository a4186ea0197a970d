//! A slow database query behind a cache: a thousand concurrent callers cause one query.
//!
//! ```sh
//! cargo run --bin cached_query
//! ```

use larder_client::{Cache, Json, Loaded};
use rusqlite::{Connection, OptionalExtension};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Product {
    name: String,
    cents: i64,
}

/// The database, with the number of queries.
struct Shop {
    db: Mutex<Connection>,
    queries: AtomicU64,
}

impl Shop {
    fn open() -> rusqlite::Result<Arc<Self>> {
        let db = Connection::open_in_memory()?;
        db.execute_batch(
            "CREATE TABLE product (id INTEGER PRIMARY KEY, name TEXT, cents INTEGER);
             INSERT INTO product VALUES (7, 'honey', 499);",
        )?;
        Ok(Arc::new(Self { db: Mutex::new(db), queries: AtomicU64::new(0) }))
    }

    /// A slow query, like a join of large tables. SQLite blocks its thread, so this runs on a separate one.
    async fn product(
        self: Arc<Self>,
        id: i64,
    ) -> Result<Loaded<Json<Product>>, Box<dyn std::error::Error + Send + Sync>> {
        let found = tokio::task::spawn_blocking(move || {
            self.queries.fetch_add(1, Relaxed);
            std::thread::sleep(Duration::from_millis(100));
            let db = self.db.lock().expect("no query panics");
            let product = |row: &rusqlite::Row<'_>| Ok(Json(Product { name: row.get(0)?, cents: row.get(1)? }));
            db.query_row("SELECT name, cents FROM product WHERE id = ?", [id], product).optional()
        });
        Ok(Loaded::from(found.await??).tags(["products"]))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let shop = Shop::open()?;
    let client = larder_examples::connect().await?;
    let products: Cache<Json<Product>> = client.cache("example:product:").near(16 << 20).build().await?;
    products.remove(7).await?;
    products.remove(8).await?;

    let start = Instant::now();
    let visitors: Vec<_> = (0..1000)
        .map(|_| {
            let (products, shop) = (products.clone(), Arc::clone(&shop));
            tokio::spawn(async move { products.get_or_load(7, || shop.product(7)).await })
        })
        .collect();
    let mut seen = None;
    for visitor in visitors {
        seen = visitor.await??;
    }
    println!("1000 visitors saw {seen:?} within {:?}; queries: {}", start.elapsed(), shop.queries.load(Relaxed));

    shop.db.lock().expect("no query panics").execute("UPDATE product SET cents = 549 WHERE id = 7", [])?;
    // `products.invalidate("products")` would remove all values with this tag.
    products.remove(7).await?;
    let changed = products
        .get_or_load(7, {
            let shop = Arc::clone(&shop);
            || shop.product(7)
        })
        .await?;
    println!("after a change: {changed:?}; queries: {}", shop.queries.load(Relaxed));
    for _ in 0..2 {
        let none = products
            .get_or_load(8, {
                let shop = Arc::clone(&shop);
                || shop.product(8)
            })
            .await?;
        println!("no such product: {none:?}; queries: {}", shop.queries.load(Relaxed));
    }
    Ok(())
}
