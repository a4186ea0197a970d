//! The commands of real applications when an edit overtakes a slow load, under the rules that the advisor proposes.

use super::SharedConnection;

/// Each process of Directus has one connection for all its requests, and purges by pattern.
#[test]
fn directus_serves_no_page_from_before_a_save() {
    const KEY: &str = "hot:system-cache:c029f64439f50c58ac72d40eb11aacd3af37d5bd";
    let get = format!("GET {KEY}");
    let set = |page: &str| [format!("SET {KEY} {page} PX 300000"), format!("SET {KEY}__expires_at {page} PX 300000")];
    let mut one = SharedConnection::new("lease on");
    let mut two = SharedConnection::beside(one.other.connect());
    one.check(&[&get], "$-1");
    two.check(&["KEYS hot:*"], "*0");
    two.check(&[&get, &get, &get], "$-1");
    for write in set("old") {
        one.check(&[&write], "+OK");
    }
    one.check(&["DBSIZE"], ":0");
    one.check(&[&get], "");
    let [page, expiry] = set("new");
    two.check(&[&page, &expiry], "$3 new $3 new +OK +OK");
    assert_eq!(one.sent(), "$3 new");
    one.check(&["DBSIZE"], ":2");
}

/// wagtail-cache flushes at each publication. Django writes the list of a page's headers, and then the page.
#[test]
fn wagtail_serves_no_page_from_before_a_publication() {
    const HEADER: &str = "hot:views.decorators.cache.cache_header..1920ae135eaf3b9fa593c7cda5f9a6d7.en-us.UTC";
    const PAGE: &str = "hot:views.decorators.cache.cache_page..GET.1920ae135eaf3b9fa593c7cda5f9a6d7.d41d8cd9.en-us.UTC";
    let mut reader = SharedConnection::new("lease on");
    let [mut old, mut new] = [(); 2].map(|()| reader.other.connect());
    old.check(&format!("GET {HEADER}"), "$-1");
    new.call_all(&["FLUSHDB", &format!("GET {HEADER}")]);
    reader.pass(10);
    reader.check(&[&format!("GET {HEADER}")], "");
    old.call_all(&[&format!("SET {HEADER} old EX 600"), &format!("SET {PAGE} old EX 600")]);
    assert_eq!(reader.sent(), "");
    new.check(&format!("SET {HEADER} new EX 600"), "+OK");
    assert_eq!(reader.sent(), "$3 new");
    reader.check(&[&format!("GET {PAGE}")], "");
    new.check(&format!("SET {PAGE} new EX 600"), "+OK");
    assert_eq!(reader.sent(), "$3 new");
}

/// WordPress reads rows with `MGET`, and stores them with `NX` and no TTL.
#[test]
fn wordpress_serves_no_post_from_before_an_edit() {
    let mut reader = SharedConnection::new("lease on lease-mget on");
    let [mut old, mut new] = [(); 2].map(|()| reader.other.connect());
    old.check("MGET hot:posts:107", "*1 $-1");
    new.call_all(&["DEL hot:posts:107", "GET hot:posts:107"]);
    reader.check(&["MGET hot:posts:107"], "");
    old.check("SET hot:posts:107 old nx", "$-1");
    assert_eq!(reader.sent(), "");
    new.check("SET hot:posts:107 new nx", "+OK");
    assert_eq!(reader.sent(), "*1 $3 new");
}
