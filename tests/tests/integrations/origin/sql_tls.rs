//! TLS to a database: which certificates each mode accepts, and the warnings about unverified links.

use crate::origin::sql::{NAME, origins, rule, shop};
use larder_testing::certificates::Authority;
use larder_tests::database::{Database, DatabaseKind, PASSWORD};
use larder_tests::{Launch, Node, wait_until};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::Command;

/// Starts a node for which the system trusts the CAs in one file.
fn start(launch: Launch, origins: &str, system: &str) -> Node {
    let args = format!("--bind 127.0.0.1 --port {} --workers 1 --origins {origins}", launch.port());
    let home = launch.folder().display().to_string();
    launch.args(&args).env("SSL_CERT_FILE", system).env("HOME", &home).node()
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn sslmode_means_what_it_means_to_psql() {
    let mut shop = shop(DatabaseKind::Postgres);
    let folder = shop.folder.0.clone();
    let files = Authority::new(&folder, "right").issue("server", 30);
    Authority::new(&folder, "wrong");
    fs::set_permissions(&files.key, fs::Permissions::from_mode(0o600)).unwrap();
    chown(&files.key, Some(fs::metadata(&folder).unwrap().uid()), None).unwrap();
    for setting in ["ssl = on", "ssl_cert_file = '../server.crt'", "ssl_key_file = '../server.key'"] {
        shop.execute(&format!("ALTER SYSTEM SET {setting}"));
    }
    shop.kill();
    shop.run();
    let path = |ca: &str| format!("{}/{ca}.crt", folder.display());
    // The certificate is not for this name. No name server is asked, since the URL also has the address.
    let other_name = "host=other.invalid&hostaddr=127.0.0.1";
    let [right, wrong] = ["right", "wrong"].map(|ca| format!("sslrootcert={}", path(ca)));
    let check = |options: &str, ca_file: &str, system: &str, is_accepted: bool| {
        let ca_file = if ca_file.is_empty() { String::new() } else { format!("ca-file = '{ca_file}.crt'") };
        let file = origins(&shop, &format!("url = '{}?{options}'\n{ca_file}", shop.url()), &[rule("p", NAME, "")]);
        let reply = start(Launch::new(), &file, &path(system)).text("GET p:1");
        let expected = if is_accepted { "honey" } else { "ORIGIN tls" };
        assert!(reply.starts_with(expected), "{options} {ca_file}, the system trusts {system}: {reply}");
    };
    check("", "right", "wrong", true);
    check("", "wrong", "right", false);
    check(other_name, "right", "right", false);
    check("sslmode=require", "", "wrong", true);
    check("sslmode=require", "wrong", "right", false);
    check(&format!("sslmode=require&{wrong}"), "", "right", false);
    check(&format!("sslmode=require&{right}&{other_name}"), "", "wrong", true);
    check(&format!("sslmode=verify-ca&{other_name}"), "right", "wrong", true);
    check(&format!("sslmode=verify-full&{wrong}"), "", "right", false);
    check("sslmode=verify-full", "", "right", true);
    check("sslmode=verify-full", "", "wrong", false);
    check("sslrootcert=system", "", "right", true);
    check(&format!("sslrootcert=system&{other_name}"), "", "right", false);
    // It goes on without TLS.
    check("sslmode=prefer", "wrong", "wrong", true);

    let hosts = folder.join("data/pg_hba.conf");
    fs::write(hosts, "hostssl all all 127.0.0.1/32 md5\n").unwrap();
    shop.execute("SELECT pg_reload_conf()");
    let file = origins(&shop, &format!("url = '{}?sslmode=disable'", shop.url()), &[rule("p", NAME, "")]);
    wait_until("TLS is required", || {
        start(Launch::new(), &file, &path("wrong")).text("GET p:1").starts_with("ORIGIN login")
    });
    check("sslmode=allow", "", "wrong", true);
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn mariadb_is_verified_by_the_ca_file_alone() {
    let mut shop = shop(DatabaseKind::MariaDb);
    let folder = shop.folder.0.clone();
    let right = Authority::new(&folder, "right");
    let files = right.issue("server", 30);
    Authority::new(&folder, "wrong");
    shop.flags = format!("--ssl-cert={} --ssl-key={}", files.certificate.display(), files.key.display());
    shop.kill();
    shop.run();
    let other_name = "tls-sni-servername=other.invalid";
    let chain_only = format!("ssl-mode=VERIFY_CA&{other_name}");
    for (options, ca_file, expected) in [
        ("ssl-mode=REQUIRED", "", "honey"),
        ("ssl-mode=VERIFY_IDENTITY", "", "honey"),
        ("", "ca-file = 'right.crt'", "honey"),
        ("", "ca-file = 'wrong.crt'", "ORIGIN tls"),
        (other_name, "ca-file = 'right.crt'", "ORIGIN tls"),
        (chain_only.as_str(), "ca-file = 'right.crt'", "honey"),
        (chain_only.as_str(), "ca-file = 'wrong.crt'", "ORIGIN tls"),
    ] {
        let file = origins(&shop, &format!("url = '{}?{options}'\n{ca_file}", shop.url()), &[rule("p", NAME, "")]);
        let reply = start(Launch::new(), &file, &right.certificate.display().to_string()).text("GET p:1");
        assert!(reply.starts_with(expected), "{options} {ca_file}: {reply}");
    }
    check_logins(&shop);
}

/// Each login method works on each kind of link.
fn check_logins(shop: &Database) {
    let socket = format!("socket={}/data/socket", shop.folder.0.display());
    let mut admin = shop.connect();
    let mut check = |account: &str, options: &str, expected: &str| {
        admin.execute(&format!("DROP USER IF EXISTS a; CREATE USER a {account}; GRANT SELECT ON shop.* TO a"));
        let url = format!("url = 'mysql://a@{}/shop?{options}'", shop.address);
        let file = origins(shop, &url, &[rule("p", NAME, "")]);
        // The second login finds the first in the server's cache.
        for _ in 0..2 {
            let reply = crate::origin::start(&file).text("GET p:1");
            assert!(reply.starts_with(expected), "{account}, {options}: {reply}");
        }
    };
    for method in if shop.product.is_mysql() { &["", "WITH sha256_password"][..] } else { &[""] } {
        for link in ["", socket.as_str()] {
            let account = format!("IDENTIFIED {method} BY '{PASSWORD}'");
            check(&account, &format!("{link}&ssl-mode=DISABLED"), "honey");
            check(&format!("{account} REQUIRE SSL"), link, "honey");
            check(&account, &format!("{link}&ssl-ca={}/right.crt", shop.folder.0.display()), "honey");
            check(&format!("IDENTIFIED {method} BY 'another'"), link, "ORIGIN login");
        }
    }
}

#[test]
fn unverified_links_to_other_machines_get_a_warning() {
    // Without rules, the node connects to none of them.
    let origins = "[origin.near]\nurl = 'postgres://localhost/shop'\n\
                   [origin.safe]\nurl = 'postgres://db.invalid/shop'\nca-file = 'ca.crt'\n\
                   [origin.weak]\nurl = 'postgres://db.invalid/shop?sslmode=require'\n";
    let launch = Launch::new().file("origins.toml", origins);
    let ca = Authority::new(launch.folder(), "ca").certificate.display().to_string();
    let node = start(launch, "origins.toml", &ca);
    wait_until("the log warns", || node.log().contains("not verified"));
    let log = node.log();
    let warnings: Vec<&str> = log.lines().filter(|line| line.contains("not verified")).collect();
    assert!(matches!(warnings[..], [line] if line.contains("weak")), "{log}");
}

/// A CA, an expired certificate of it, and a server's certificate of version 1, with its address as the common name.
const OLD_CERTIFICATES: &str = "
    new='openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    $new -x509 -subj /CN=ca -keyout ca.key -out ca.crt
    openssl x509 -in ca.crt -signkey ca.key -days 0 -out expired.crt
    $new -subj /CN=127.0.0.1 -keyout server.key -out server.csr
    openssl x509 -req -in server.csr -CA ca.crt -CAkey ca.key -set_serial 7 -sha384 -out server.crt";

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb", missing = "openssl"), ignore = "needs postgres and openssl")]
fn the_link_is_as_safe_as_that_of_psql() {
    const QUERY: &str =
        "SELECT coalesce(version, chr(45)) FROM pg_stat_ssl WHERE pid = pg_backend_pid() AND 1 = {id:int}";
    let shop = shop(DatabaseKind::Postgres);
    let folder = shop.folder.0.clone();
    let made = Command::new("sh").args(["-ec", OLD_CERTIFICATES]).current_dir(&folder).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    chown(folder.join("server.key"), Some(fs::metadata(&folder).unwrap().uid()), None).unwrap();
    let get = |options: &str| {
        let options = options.replace('@', &format!("{}/", folder.display()));
        let file = origins(&shop, &format!("url = '{}?{options}'", shop.url()), &[rule("p", QUERY, "")]);
        start(Launch::new(), &file, "").text("GET p:1")
    };
    let check = |options: &str, expected: &str| {
        let reply = get(options);
        assert!(reply.starts_with(expected), "{options}: {reply}");
    };
    check("ssl=true", "ORIGIN tls");
    check("channel_binding=require", "ORIGIN login");
    check("require_auth=!md5", "ORIGIN login");
    check("require_auth=md5,password", "-");

    let password = fs::read_to_string(folder.join("password")).unwrap();
    let change =
        format!("SET password_encryption = 'scram-sha-256'; ALTER ROLE shop PASSWORD '{}'", password.trim_end());
    shop.execute(&format!("DO $$ BEGIN {change}; END $$"));
    for setting in ["ssl = on", "ssl_cert_file = '../server.crt'", "ssl_key_file = '../server.key'"] {
        shop.execute(&format!("ALTER SYSTEM SET {setting}"));
    }
    shop.execute("SELECT pg_reload_conf()");
    wait_until("the default mode encrypts", || get("") == "TLSv1.3");
    check("sslrootcert=@ca.crt", "TLSv1.3");
    check("sslmode=verify-full&sslrootcert=@ca.crt", "TLSv1.3");
    check("sslmode=verify-ca&sslrootcert=@expired.crt", "ORIGIN tls");
    check("channel_binding=require&require_auth=scram-sha-256", "TLSv1.3");
    check("ssl=true&ssl_max_protocol_version=TLSv1.2", "TLSv1.2");
}

#[test]
fn a_security_option_that_cannot_be_honoured_stops_the_start() {
    for (scheme, name, value) in [
        ("postgres", "sslcrl", "revoked.crl"),
        ("postgres", "gssencmode", "require"),
        ("postgres", "channel_binding", "yes"),
        ("postgres", "require_auth", "md5,!none"),
        ("postgres", "sslMode", "require"),
        ("mysql", "sslaccept", "any"),
        ("mysql", "useSSL", "true"),
    ] {
        let launch =
            Launch::new().file("origins.toml", format!("[origin.a]\nurl = '{scheme}://db.invalid/a?{name}={value}'"));
        let args = format!("--bind 127.0.0.1 --port {} --origins origins.toml", launch.port());
        let output = launch.args(&args).run();
        assert!(output.stderr.contains(&format!("security option: {name} is not supported")), "{output:?}");
    }
}
