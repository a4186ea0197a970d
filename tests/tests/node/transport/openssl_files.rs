//! Kinds of certificates and keys, as scripts for `openssl`.
//!
//! Each script writes `own.crt`, `own.key` and the CA file `ca.crt`. It starts with a key on P-256 in `own.key`, and
//! with a CA in `ca.crt` and `ca.key`. Encrypted keys have the password [`PASSWORD`].

use std::fs;
use std::path::PathBuf;
use std::process::Command;

pub const PASSWORD: &str = "hush";

/// The functions that the scripts use.
const FUNCTIONS: &str = r#"
    # `openssl x509` would spend most of its time on reading the CAs of the system.
    export SSL_CERT_FILE=/dev/null
    # key NAME [CURVE]
    key() { openssl ecparam -genkey -noout -name "${2:-prime256v1}" -out "$1.key"; }
    # rsa NAME: all scripts share one key, whose longest salt needs two bytes.
    rsa() { [ -f ../rsa.key ] || openssl genrsa -out ../rsa.key 3072; cp ../rsa.key "$1.key"; }
    # root NAME [FLAGS]: a self-signed CA.
    root() { n=$1; shift; openssl req -x509 -key "$n.key" -subj "/CN=$n" -out "$n.crt" "$@"; }
    request() { openssl req -new -key "$1.key" -subj "/CN=${name:-$1}" -out "$1.csr"; }
    # v1 NAME ISSUER [FLAGS]: without extensions, which is version 1 up to OpenSSL 3.1.
    v1() {
        n=$1; i=$2; shift 2; request "$n"
        openssl x509 -req -in "$n.csr" -CA "$i.crt" -CAkey "$i.key" -set_serial 7 -out "$n.crt" "$@"
    }
    # v3 NAME ISSUER EXTENSIONS [FLAGS]
    v3() { n=$1; i=$2; printf "$3\n" > extensions; shift 3; v1 "$n" "$i" -extfile extensions "$@"; }
    # own [FLAGS]: the usual certificate.
    own() { v3 own ca subjectAltName=DNS:localhost "$@"; }
    # below EXTENSIONS: version 1 below an intermediate certificate, which is sent along.
    below() { key middle; v3 middle ca "$1"; v1 own middle; cat middle.crt >> own.crt; }
    # dated FROM UNTIL FLAGS
    dated() {
        f=$1; u=$2; shift 2; request own; : > index; echo 07 > serial
        printf '[x]\ndatabase=index\nserial=serial\npolicy=p\n[p]\nCN=supplied\n' > ca.conf
        openssl ca -config ca.conf -name x -batch -notext -md sha256 -outdir . -in own.csr -out own.crt \
            -startdate "$f" -enddate "$u" "$@"
    }
    # The following take each extension as one argument.
    CA=basicConstraints=CA:TRUE; SAN=subjectAltName; ONLY='nameConstraints=critical,permitted;'
    NOT='nameConstraints=excluded;'; SHOP='[shop]\nO=Shop'; NO_IDS='subjectKeyIdentifier=none\nauthorityKeyIdentifier=none'
    lines() { printf '%b\n' "$@" > extensions; }
    # top EXTENSIONS: replaces the root.
    top() { lines "$@"; openssl x509 -new -key ca.key -subj /CN=ca -extfile extensions -out ca.crt; }
    # issue NAME SUBJECT EXTENSIONS: signed by the latest CA.
    issue() {
        n=$1; s=$2; shift 2; lines "$@"; openssl req -new -key "$n.key" -subj "$s" -out "$n.csr"
        openssl x509 -req -in "$n.csr" -CA "${last:-ca}.crt" -CAkey "${last:-ca}.key" -set_serial 7 \
            -extfile extensions -out "$n.crt"
    }
    # sub NAME EXTENSIONS: an intermediate CA.
    sub() { m=$1; shift; key "$m"; issue "$m" "/CN=$m" "$@"; last=$m; }
    leaf() { issue own "${subject:-/CN=own}" nsComment=leaf "$@"; }
    DEEP='m8 m7 m6 m5 m4 m3 m2 m1'
    deep() { for level in $(seq 8); do sub "m$level" $CA "$NO_IDS"; done; leaf; }
    # sent NAMES, filed NAMES: puts certificates after the peer's, or into the CA file.
    sent() { for n; do cat "$n.crt" >> own.crt; done; }
    filed() { for n; do cat "$n.crt" >> ca.crt; done; }
    pinned() { top "$@"; cp ca.crt own.crt; cp ca.key own.key; }
    # during NAME YEAR [LAST_YEAR]: a CA, signed with the root's key, that is valid in those years.
    during() {
        request "$1"; : > index; echo 07 > serial; lines $CA; [ "$1" = ca ] && by=-selfsign || by='-cert ca.crt'
        printf '[x]\ndatabase=index\nserial=serial\npolicy=p\n[p]\nCN=supplied\n' > ca.conf
        openssl ca -config ca.conf -name x -batch -notext -md sha256 -outdir . -in "$1.csr" -out "$1.crt" $by \
            -keyfile ca.key -extfile extensions -startdate "${2}0101000000Z" -enddate "${3:-$2}1231000000Z"
    }
    # spelled MASK NAME: replaces the root by one whose name has other types of strings.
    spelled() {
        printf '[req]\ndistinguished_name=n\nstring_mask=%s\n[n]\n' "$1" > req.conf
        openssl req -config req.conf -x509 -key ca.key -subj "/CN=$2" -addext $CA -out ca.crt
    }
    # convert COMMAND: rewrites the key.
    convert() { openssl "$@" -in own.key -passout pass:hush -out new.key; mv new.key own.key; }
    # trust FLAGS: makes the CA file a TRUSTED CERTIFICATE.
    trust() { openssl x509 -in ca.crt -trustout -out trusted "$@"; mv trusted ca.crt; }
    mark() { printf '\357\273\277' > marked; sed 's/$/\r/' "$1" >> marked; mv marked "$1"; }
"#;

/// What Redis and Larder accept: a name and a script.
pub const ACCEPTED: &[(&str, &str)] = &[
    ("version 1", "v1 own ca"),
    ("version 1 below an intermediate", "below basicConstraints=CA:TRUE"),
    (
        "version 1, self-signed",
        "request own; openssl x509 -req -in own.csr -signkey own.key -out own.crt; cp own.crt ca.crt",
    ),
    ("its own CA", "root own; cp own.crt ca.crt"),
    (
        "self-signed, and no CA",
        "request own; echo basicConstraints=CA:FALSE > e; openssl x509 -req -in own.csr -signkey own.key -extfile e -out own.crt; cp own.crt ca.crt",
    ),
    ("a CA below the CA", "v3 own ca basicConstraints=CA:TRUE"),
    ("critical policies", "v3 own ca certificatePolicies=critical,1.2.3.4"),
    ("TRUSTED CERTIFICATE", "own; trust -addtrust serverAuth -addtrust clientAuth"),
    ("byte order marks", "own; mark own.crt; mark own.key; mark ca.crt"),
    ("P-521", "key ca secp521r1; root ca; key own secp521r1; own"),
    ("P-256 with SHA-512", "own -sha512"),
    ("P-384 with SHA-512", "key ca secp384r1; root ca; own -sha512"),
    ("P-256 with SHA-224", "own -sha224"),
    ("RSA with SHA-224", "rsa ca; root ca; own -sha224"),
    ("RSA with SHA-3", "rsa ca; root ca; own -sha3-256"),
    ("valid since 1960", "during ca 1960 2090; dated 600101000000Z 490101000000Z -cert ca.crt -keyfile ca.key"),
    (
        "a serial of 32 bytes",
        "request own; openssl x509 -req -in own.csr -CA ca.crt -CAkey ca.key -set_serial 0x$(printf '7f%.0s' $(seq 32)) -out own.crt",
    ),
    ("eight intermediates", "deep; sent $DEEP"),
    ("Ed25519", "openssl genpkey -algorithm ed25519 -out own.key; v1 own ca"),
    ("RSA-PSS", "rsa ca; root ca; own -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max"),
    ("a CA with an RSA-PSS key", "openssl genpkey -algorithm rsa-pss -out ca.key; root ca; own"),
    ("no public key in the file", "own; convert ec -no_public"),
    (
        "encrypted by req",
        "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=own -passout pass:hush -keyout own.key -out own.csr; openssl x509 -req -in own.csr -CA ca.crt -CAkey ca.key -set_serial 7 -out own.crt",
    ),
    ("encrypted with HMAC-SHA1", "own; convert pkcs8 -topk8 -v2 aes128 -v2prf hmacWithSHA1"),
    ("encrypted with PBE-SHA1-3DES", "own; convert pkcs8 -topk8 -v1 PBE-SHA1-3DES"),
    ("encrypted traditionally with 3DES", "own; convert ec -des3"),
    ("encrypted traditionally with AES", "rsa own; v1 own ca; convert rsa -traditional -aes256"),
];

/// What Redis and Larder refuse of a peer: a name, a script, and a part of Larder's reason.
pub const REFUSED: &[(&str, &str, &str)] = &[
    ("version 1 of another CA", "key other; root other; v1 own other", "not signed by a trusted CA"),
    ("version 1 of a CA with the same name", "v1 own ca; key ca; root ca", "does not verify"),
    (
        "P-521 of a CA with the same name",
        "key ca secp521r1; root ca; v1 own ca; key ca secp521r1; root ca",
        "does not verify",
    ),
    (
        "RSA-PSS of a CA with the same name",
        "openssl genrsa -out ca.key 2048; root ca; v1 own ca -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max; openssl genrsa -out ca.key 2048; root ca",
        "does not verify",
    ),
    ("SHA-224 of a CA with the same name", "v1 own ca -sha224; key ca; root ca", "does not verify"),
    (
        "SHA-3 of a CA with the same name",
        "rsa ca; root ca; v1 own ca -sha3-256; openssl genrsa -out ca.key 2048; root ca",
        "does not verify",
    ),
    (
        "valid from 1960 to 2021",
        "dated 600101000000Z 210101000000Z -cert ca.crt -keyfile ca.key",
        "expired at 2021-01-01",
    ),
    ("eight intermediates of a CA with the same name", "deep; sent $DEEP; key ca; root ca", "does not verify"),
    ("eight intermediates below one that is no CA", "sub top keyUsage=keyCertSign; deep; sent $DEEP top", "CA"),
    ("eight intermediates where seven may be", "top $CA,pathlen:7; deep; sent $DEEP", "more intermediate CAs"),
    ("self-signed and unknown", "root own", "not signed by a trusted CA"),
    ("self-signed with a trusted name", "root own; cp own.crt ca.crt; key own; root own", "does not verify"),
    ("version 1, expired", "dated 200101000000Z 210101000000Z -cert ca.crt -keyfile ca.key", "expired at 2021-01-01"),
    ("version 1, too early", "dated 480101000000Z 490101000000Z -cert ca.crt -keyfile ca.key", "not valid before 2048"),
    (
        "self-signed and expired",
        "dated 200101000000Z 210101000000Z -selfsign -keyfile own.key; cp own.crt ca.crt",
        "expired at 2021-01-01",
    ),
    ("signed by version 1", "key middle; v1 middle ca; v1 own middle; cat middle.crt >> own.crt", "that is not a CA"),
    ("signed by no CA", "below basicConstraints=CA:FALSE", "that is not a CA"),
    ("signed without keyCertSign", r"below 'basicConstraints=CA:TRUE\nkeyUsage=digitalSignature'", "that is not a CA"),
    (
        "signed by a trusted peer",
        "request ca; echo basicConstraints=CA:FALSE > e; openssl x509 -req -in ca.csr -signkey ca.key -extfile e -out ca.crt; v1 own ca",
        "not signed by a trusted CA",
    ),
    (
        "too long a path",
        "key a; v3 a ca basicConstraints=CA:TRUE,pathlen:0; key b; v3 b a basicConstraints=CA:TRUE; v1 own b; cat b.crt a.crt >> own.crt",
        "more intermediate CAs",
    ),
    (
        "version 1 outside the name constraints",
        "root ca -addext 'nameConstraints=permitted;DNS:good.invalid'; name=bad.invalid; v1 own ca",
        "name constraints",
    ),
    (
        "version 1 below a CA for mail",
        r"below 'basicConstraints=CA:TRUE\nextendedKeyUsage=emailProtection'",
        "not meant for this use",
    ),
    (
        "self-signed for mail",
        "root own -addext extendedKeyUsage=emailProtection; cp own.crt ca.crt",
        "not meant for this use",
    ),
    (
        "self-signed for certificates only",
        "root own -addext keyUsage=keyCertSign; cp own.crt ca.crt",
        "not meant for this use",
    ),
    ("an unknown critical extension", "v3 own ca 1.2.3.4=critical,ASN1:NULL", "unknown critical extension"),
    ("a CA that is rejected", "own; trust -addreject serverAuth -addreject clientAuth", "not signed by a trusted CA"),
    ("a CA that is trusted for mail", "own; trust -addtrust emailProtection", "not signed by a trusted CA"),
];

/// A temporary folder, which is removed with this.
pub struct Workshop(PathBuf);

/// The folder in which a script has run.
pub struct KindFiles(PathBuf);

impl Workshop {
    pub fn new(name: &str) -> Workshop {
        Workshop(std::env::temp_dir().join(format!("larder-kinds-{name}-{}", std::process::id())))
    }

    /// Runs the script of a kind in a folder of its own.
    pub fn make(&self, name: &str, script: &str) -> KindFiles {
        let files = KindFiles(self.0.join(name.replace([' ', ','], "-")));
        fs::create_dir_all(&files.0).unwrap();
        files.run(&format!("key own; key ca; root ca; {script}"));
        files
    }
}

impl Drop for Workshop {
    fn drop(&mut self) {
        // Nothing depends on it.
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl KindFiles {
    pub fn run(&self, script: &str) {
        let output = Command::new("sh").arg("-ec").arg(format!("{FUNCTIONS}\n{script}")).current_dir(&self.0).output();
        let output = output.expect("a shell can be started");
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    }

    pub fn path(&self, file: &str) -> String {
        self.0.join(file).display().to_string()
    }
}
