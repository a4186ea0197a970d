#!/usr/bin/env bash
# crowd.sh PORT: plays an application with a slow query, and prints how often the query has run.
#
# Three times, a product changes and 20 visitors want it. Each reads the cache, and on a miss queries for a second and sets the key.
set -euo pipefail
port=${1:?usage: crowd.sh PORT}

visit() {
    local reply
    read -r reply <&"$1"
    if [[ $reply == '$-1'* ]]; then
        echo query
        sleep 1
        printf 'SET product:42 honey EX 600\r\n' >&"$1"
    fi
    read -r reply <&"$1"
}

for _ in 1 2 3; do
    redis-cli -p "$port" DEL product:42 >/dev/null
    for _ in {1..20}; do
        exec {connection}<>"/dev/tcp/127.0.0.1/$port"
        printf 'GET product:42\r\n' >&"$connection"
        visit "$connection" &
        exec {connection}>&-
    done
    wait
done | awk 'END { print "60 visitors, " NR " queries" }'
