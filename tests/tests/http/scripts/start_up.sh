#!/bin/sh
# As start-up scripts of containers do it: wait until the broker runs, log in, look, and make a user who may be there already.
set -eu
base="$1" user="$2" password="$3"

until curl -fs "$base/status" | grep -q running; do sleep 0.1; done
token=$(curl -fs -X POST "$base/api/v5/login" -H 'Content-Type: application/json' \
    -d "{\"username\":\"$user\",\"password\":\"$password\"}" | sed 's/.*"token":"\([^"]*\)".*/\1/')
curl -fs "$base/api/v5/nodes" -H "Authorization: Bearer $token" | grep -q '"node_status":"running"'

# The status of a call that sends JSON.
call() {
    curl -s -o /dev/null -w '%{http_code}' -X "$1" "$base/api/v5/${4:-authentication}$2" -H "Authorization: Bearer $token" \
        -H 'Content-Type: application/json' -d "$3"
}
may() { call "$1" "$2" "$3" authorization/sources; }
users=/password_based%3Abuilt_in_database/users
for _ in 1 2; do
    test "$(call POST '' '{"mechanism":"password_based","backend":"built_in_database","user_id_type":"username"}')" = 200
done
test "$(call PUT /password_based%3Abuilt_in_database '{"mechanism":"password_based","backend":"built_in_database","enable":true}')" = 204
test "$(call POST "$users" '{"user_id":"pump-7","password":"first"}')" = 201
test "$(call POST "$users" '{"user_id":"pump-7","password":"first"}')" = 409
test "$(call PUT "$users/pump-7" '{"password":"second","is_superuser":false}')" = 200
test "$(call POST "$users" '{"user_id":"root","password":"x","is_superuser":true}')" = 400
test "$(call PUT "$users/pump-7" '{"enable":false,"is_superuser":true}')" = 400
test "$(call DELETE "$users/pump-8" '')" = 404

rules=/built_in_database/rules/users
own='"rules":[{"topic":"pumps/${username}/#","permission":"allow","action":"all"}]'
test "$(may POST '' '{"type":"built_in_database","enable":true}')" = 204
test "$(may POST "$rules" "[{\"username\":\"pump-7\",$own}]")" = 204
test "$(may POST "$rules" "[{\"username\":\"pump-7\",$own}]")" = 409
test "$(may PUT "$rules/pump-7" "{\"username\":\"pump-7\",$own}")" = 204
test "$(may PUT "$rules/pump-8" "{$own}")" = 204 # another source may know this user
test "$(may PUT "$rules/pump-7" '{"rules":[{"topic":"a","permission":"allow","action":"read"}]}')" = 400
test "$(may POST /built_in_database/rules/all '{"rules":[]}')" = 204
curl -fs "$base/api/v5/authorization/sources$rules" -H "Authorization: Bearer $token" | grep -qF "{\"username\":\"pump-7\",$own}"

curl -fs "$base/api/v5/authentication$users?limit=10" -H "Authorization: Bearer $token" | grep -q '"data":\[{"user_id":"pump-7"'
echo done
