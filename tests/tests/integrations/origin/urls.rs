//! A URL means what it means to its own client. `tests/clients/run database-urls` compares many more with the real clients.

use crate::origin::sql::{NAME, origins, rule, shop};
use crate::origin::{check_failure, start};
use larder_tests::database::{Database, DatabaseKind};
use larder_tests::{Launch, Node, free_address};

fn start_with_url(shop: &Database, url: &str, query: &str) -> Node {
    start(&origins(shop, &format!("url = '{url}'"), &[rule("p", query, "")]))
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres() {
    let shop = shop(DatabaseKind::Postgres);
    shop.execute(
        "CREATE SCHEMA eu; CREATE TABLE eu.products AS SELECT id, 'eu' AS name FROM products;
         CREATE SCHEMA \"EU\"; CREATE TABLE \"EU\".products AS SELECT id, 'upper' AS name FROM products",
    );
    let url = shop.url();
    let address = shop.address.to_string();
    let after_dead_host = url.replace(&address, &format!("{},{address}", free_address()));
    for (url, expected) in [
        (format!("{url}?schema=EU&connection_limit=5"), "upper"),
        (format!("jdbc:{url}?currentSchema=EU,public"), "eu"),
        (format!("{url}?search_path=eu&ssl=prefer&uselibpqcompat=true"), "eu"),
        (format!("{}?host={}&host={address}", url.replace(&address, ""), free_address()), "honey"),
        (format!("{url}?options=-csearch_path%3Deu&options=-cwork_mem%3D9MB"), "honey"),
        (format!("{after_dead_host}?target_session_attrs=read-write"), "honey"),
        (format!("{after_dead_host}?target_session_attrs=prefer-standby"), "honey"),
    ] {
        assert_eq!(start_with_url(&shop, &url, NAME).text("GET p:1"), expected, "{url}");
    }
    check_failure(
        &mut start_with_url(&shop, &format!("{url}?target_session_attrs=standby"), NAME),
        "p:1",
        "unreachable",
    );
    for url in [format!("{url}s"), format!("{url}?options=-cwork_men%3D9MB")] {
        check_failure(&mut start_with_url(&shop, &url, NAME), "p:1", "login");
    }
    let node = start_with_url(&shop, &format!("{url}?options=-cstatement_timeout%3D9"), NAME);
    assert!(node.log().contains("statement_timeout in the URL has no effect"), "{}", node.log());
    shop.execute("CREATE DATABASE shop");
    let file = origins(&shop, &format!("url = '{url}?dbname='"), &[rule("p", "SELECT current_database()", "")]);
    let launch = Launch::new().env("PGDATABASE", "postgres").env("PGTZ", "Asia/Tokyo");
    let args = format!("--bind 127.0.0.1 --port {} --origins {file}", launch.port());
    let mut node = launch.args(&args).node();
    node.check("GET p:1", "shop");
    assert!(node.log().contains("PGTZ has no effect"), "{}", node.log());
    for (fields, error) in [
        (format!("url = '{url}?shema=eu'"), "the option shema of the URL is unknown"),
        (format!("url = '{url}?options=-c%20TimeZone%3DAsia/Tokyo'"), "the option timezone of the URL must be UTC"),
        (format!("url = '{after_dead_host}'\ncapture = true"), "a URL must lead to one server"),
    ] {
        let output = Launch::new().args(&format!("origins check {}", origins(&shop, &fields, &[]))).run();
        assert!(!output.status.success() && output.stdout.contains(error), "{output:?}");
    }
    shop.execute("CREATE ROLE guest");
    let list = rule("l", "SELECT name FROM products WHERE id = {id:int} ORDER BY name LIMIT 5", "as = 'rows'");
    let file = origins(&shop, &format!("url = '{url}?role=guest'"), &[list]);
    let output = Launch::new().args(&format!("origins check {file}")).run();
    assert!(!output.status.success() && output.stdout.contains("permission denied"), "{output:?}");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn postgres_reads_dates_in_the_order_of_the_application() {
    let shop = shop(DatabaseKind::Postgres);
    let check = |options: &str, expected: &str| {
        let url = format!("{}{options}", shop.url());
        assert_eq!(start_with_url(&shop, &url, "SELECT {id}::date").text("GET p:01.02.2020"), expected, "{url}");
    };
    check("?options=-cDateStyle%3DISO,MDY", "2020-01-02");
    check("?options=-cDateStyle%3DISO,DMY", "2020-02-01");
    check("?variables[datestyle]=German", "2020-02-01");
    shop.execute("ALTER ROLE shop SET DateStyle = 'SQL, DMY'");
    check("", "2020-02-01");
    // The variable replaces the role's whole setting.
    let file = origins(&shop, "", &[rule("p", "SELECT {id}::date", "")]);
    let launch = Launch::new().env("PGDATESTYLE", "ISO");
    let args = format!("--bind 127.0.0.1 --port {} --origins {file}", launch.port());
    launch.args(&args).node().check("GET p:01.02.2020", "2020-01-02");
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb() {
    let shop = shop(DatabaseKind::MariaDb);
    let url = format!("jdbc:mysql://{}/shop?user=shop&useUnicode=true", shop.address);
    start_with_url(&shop, &url, "SELECT SUBSTRING_INDEX(CURRENT_USER(), '@', 1)").check("GET p:1", "shop");
    let either = "SELECT name FROM products WHERE id = {id:int} AND (cents = 1 || cents = 499)";
    start_with_url(&shop, &shop.url().replace("mysql:", "mysql2:"), either).check("GET p:1", "honey");
    let url = format!("{}?timezone=Z&encoding=latin1&collation=latin1_bin&unix_socket=/none", shop.url());
    start_with_url(&shop, &url, "SELECT concat(char_length({id}), @@time_zone)").check("GET p:é", "1+00:00");
    let url = format!("{}?sql_mode=PIPES_AS_CONCAT&timezone=+02:00", shop.url());
    start_with_url(&shop, &url, "SELECT 'at ' || @@time_zone").check("GET p:1", "at +02:00");
    for (options, expected) in [
        ("init_command=SET NAMES utf8mb4 COLLATE utf8mb4_bin", "utf8mb4_bin"),
        ("charset=utf8mb4&init_command=SET sql_mode = %27%27, names %27latin1%27", "latin1_swedish_ci"),
        ("collation=latin1_bin", "latin1_bin"),
        ("collation=utf8mb4_bin&variables[long_query_time]=0.5", "utf8mb4_bin"),
    ] {
        let url = format!("{}?{options}", shop.url());
        assert_eq!(start_with_url(&shop, &url, "SELECT @@collation_connection").text("GET p:1"), expected, "{url}");
    }
    for ending in ["s", "?variables[unknown]=1", "?timezone=Nowhere", "?charset=none"] {
        check_failure(&mut start_with_url(&shop, &format!("{}{ending}", shop.url()), NAME), "p:1", "login");
    }
}
