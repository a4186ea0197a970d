#!/usr/bin/env bash
# Runs the programs of examples/rust and checks their output: examples.sh PORT FOLDER-OF-PROGRAMS
set -euo pipefail
export LARDER_URL=larder://127.0.0.1:$1
programs=$2

expect() {
    local what=$1 text=$2
    [[ $text == *"$what"* ]] || { printf 'expected "%s" in:\n%s\n' "$what" "$text" >&2; exit 1; }
    echo "ok: $what"
}

output=$("$programs/cached_query")
expect 'queries: 1' "$output"
expect 'after a change: Some(Json(Product { name: "honey", cents: 549 })); queries: 2' "$output"
[[ $(grep -c 'no such product: None; queries: 3' <<<"$output") == 2 ]] || { echo "$output" >&2; exit 1; }

output=$("$programs/rate_limit")
expect 'request 5: allowed' "$output"
expect 'request 8: too many' "$output"

echo 'Is there any honey left?' | "$programs/chat" kitchen ada >/dev/null
expect 'ada: Is there any honey left?' "$("$programs/chat" kitchen bob </dev/null)"

log=$(mktemp)
"$programs/sessions" 127.0.0.1:0 >"$log" &
service=$!
trap 'kill $service; rm "$log"' EXIT
until grep -q listening "$log"; do kill -0 $service; sleep 0.05; done
python3 - "$(sed 's/listening on //' "$log")" <<'END'
import http.cookiejar, sys, urllib.request
visitor = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar()))
for visit in (1, 2, 3):
    output = visitor.open(sys.argv[1]).read().decode()
    assert output == f"This is visit number {visit}.\n", output
print("ok: sessions")
END
