# shellcheck shell=bash
# What .ci/run and .ci/release share: running steps in order, and installing what they need.
#
# The script that sources this file has a function `step_NAME` for each step, and calls `run_steps`.

# Everything is built once, so incremental builds would only take time.
export CARGO_INCREMENTAL=0
# Debug information makes builds slower, and panics name their line without it.
export CARGO_PROFILE_DEV_DEBUG=false
# A test whose server or tool is missing fails, instead of being ignored: see tests/build.rs.
export CI=true

# Where the step `packages` puts these, and the tests find them.
export LARDER_TEST_VALKEY=${LARDER_TEST_VALKEY:-$PWD/target/valkey/bin/valkey-server}
export LARDER_TEST_REDIS8=${LARDER_TEST_REDIS8:-$PWD/target/redis8/bin/redis-server}
export LARDER_TEST_MINIO=${LARDER_TEST_MINIO:-$PWD/target/minio/bin/minio}
# Grafana dashboard 763 comes with redis_exporter.
export LARDER_TEST_GRAFANA=$PWD/target/redis-exporter/usr/share/doc/prometheus-redis-exporter/examples/grafana_prometheus_redis_dashboard.json

# run_steps SECONDS_MAX "ALL STEPS" [STEP...]: runs the named steps, or all. Stops at the first that fails or is out of time.
run_steps() {
    local seconds_max=$1 all=$2 steps=("${@:3}") step
    if [[ ${#steps[@]} -eq 0 ]]; then read -ra steps <<<"$all"; fi
    for step in "${steps[@]}"; do
        [[ " $all " == *" $step "* ]] || { echo "no step is called '$step'; there are: $all" >&2; exit 2; }
    done
    for step in "${steps[@]}"; do run_step "$step" $((seconds_max - SECONDS)); done
    printf '\nall steps passed in %d s\n' "$SECONDS"
}

run_step() {
    local step=$1 left=$2 start=$SECONDS status=0
    printf '\n=== %s\n' "$step"
    if ((left <= 0)); then status=124; else
        timeout --kill-after=10 "$left" bash -euo pipefail -c "$(declare -f); step_$step" || status=$?
    fi
    case $status in
        0) printf '=== %s: passed in %d s\n' "$step" $((SECONDS - start)) ;;
        124) give_up "$step" "the time limit for all steps is reached" ;;
        *) give_up "$step" "exited with $status after $((SECONDS - start)) s; run it alone with: $0 $step" ;;
    esac
}

give_up() {
    printf '\n=== FAILED: %s: %s\n' "$1" "$2" >&2
    exit 1
}

# The Rust programs of tests/contract and tests/released. With `--workspace`, they share the libraries that the tests have built.
build_examples() {
    cargo build --workspace --locked --features larder-tests/examples --example contract-app --example released-program
}

# What the tests call. The clients' own packages are installed by tests/clients/run.
step_packages() {
    local missing=() wanted
    # Distributions have older ones.
    for wanted in cc python3 npm javac mvn; do
        command -v $wanted >/dev/null || { echo "$wanted is missing; CONTRIBUTING.md names the versions" >&2; return 1; }
    done
    # Each is a program, and after a colon its package if that has another name.
    for wanted in redis-cli:redis-tools redis-server memcached mariadb-install-db:mariadb-server-core mariadb:mariadb-client-core \
        sqlite3 openssl curl ip:iproute2 script:bsdutils callgrind_control:valgrind shellcheck; do
        command -v "${wanted%:*}" >/dev/null || missing+=("${wanted#*:}")
    done
    compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || missing+=(postgresql)
    python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
    echo '#include <hiredis/hiredis.h>' | cc -E - >/dev/null 2>&1 || missing+=(libc6-dev libhiredis-dev)
    if [[ " ${missing[*]} " == *" postgresql "* ]]; then
        # Otherwise the package creates a database, and starts it as a service.
        as_root mkdir -p /etc/postgresql-common/createcluster.d
        echo 'create_main_cluster = false' | as_root tee /etc/postgresql-common/createcluster.d/larder-ci.conf >/dev/null
    fi
    if [[ ${#missing[@]} -gt 0 ]]; then install_packages "${missing[@]}"; fi
    fetch "$LARDER_TEST_VALKEY" valkey-server
    fetch "$LARDER_TEST_REDIS8" redis-server=8.8
    fetch "$LARDER_TEST_MINIO" minio-server
    if [[ ! -x /usr/sbin/pgbouncer ]]; then
        # The package would start a service, so only its libraries are installed.
        as_root apt-get update -qq
        apt-cache depends pgbouncer | awk '$1 == "Depends:" && $2 ~ /^lib/ { print $2 }' |
            as_root env DEBIAN_FRONTEND=noninteractive xargs apt-get install -y --no-install-recommends
        unpack target/pgbouncer pgbouncer
        as_root install target/pgbouncer/usr/sbin/pgbouncer /usr/sbin/pgbouncer
    fi
    [[ -f $LARDER_TEST_GRAFANA ]] || unpack target/redis-exporter prometheus-redis-exporter
}

install_packages() {
    as_root apt-get update
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@"
}

# Unpacks a package into a folder. Installing it would start its service.
unpack() {
    local folder=$1 package=$2
    mkdir -p "$folder"
    as_root apt-get update -qq
    (cd "$folder" && apt-get download -qq "$package" && dpkg-deb -x "$package"_*.deb .)
}

# Installs a program from conda-forge. Distributions have older ones, if any.
fetch() {
    local program=$1 package=$2
    if [[ -x $program ]]; then return; fi
    command -v micromamba >/dev/null || { echo "$program is missing, and so is micromamba, which installs $package" >&2; return 1; }
    micromamba create --yes --quiet --prefix "${program%/bin/*}" --channel conda-forge "$package"
    "$program" --version
}

as_root() {
    if [[ $EUID -eq 0 ]]; then "$@"; else sudo --preserve-env env "PATH=$PATH:/usr/sbin:/sbin" "$@"; fi
}
