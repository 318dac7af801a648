//! `ETag` and `If-Match` for users, access rules, bans and SQL rules.

use serde_json::{Value, json};
use tests::api::{Api, Reply};
use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::users::AuthFiles;

use super::{Logins, api_as};

const USERS: &str = "/api/v5/authentication/password_based:built_in_database/users";
const RULES: &str = "/api/v5/authorization/sources/built_in_database/rules";
const RACES: usize = 10;

async fn start_node() -> (Node, Api) {
    let node = Node::start(Logins::new().enable_http(NodeOptions::single("n1")).set("auth.identities", "true")).await;
    let api = api_as(&node, "administrator");
    (node, api)
}

async fn start_cluster() -> (Cluster, Vec<Api>) {
    let logins = Logins::new();
    let cluster = Cluster::start_with(3, |options| logins.enable_http(options).set("auth.identities", "true")).await;
    let apis = cluster.nodes.iter().map(|node| api_as(node, "administrator")).collect();
    (cluster, apis)
}

fn rules(permission: &str, topic: &str) -> Value {
    json!({ "rules": [{ "topic": topic, "permission": permission, "action": "all" }] })
}

async fn succeed(api: &Api, method: &str, path: &str, body: impl Into<Option<Value>>) -> Reply {
    let reply = api.call(method, path, body.into()).await;
    assert!(reply.status < 300, "{method} {path}: {reply:?}");
    reply
}

async fn etag(api: &Api, path: &str) -> String {
    succeed(api, "GET", path, None).await.header("etag").unwrap().to_owned()
}

/// A caller that has read the resource just now.
async fn reader_of(api: &Api, path: &str) -> Api {
    api.clone().header("if-match", &etag(api, path).await)
}

async fn assert_outdated(api: &Api, method: &str, path: &str, body: impl Into<Option<Value>>) {
    let reply = api.call(method, path, body.into()).await;
    assert_eq!((reply.status, reply.code()), (412, "CHANGED"), "{method} {path}: {reply:?}");
}

#[tokio::test]
async fn outdated_version_neither_changes_nor_recreates() {
    let (_node, api) = start_node().await;
    succeed(&api, "POST", USERS, json!({ "user_id": "ann" })).await;
    succeed(&api, "POST", "/api/v5/rules", json!({ "id": "r", "sql": "SELECT topic FROM \"t\"" })).await;
    let owners = ["groups/g", "groups/g?tenant=acme", "clients/c", "users/ann", "users/of-token"];
    let owners = owners.map(|owner| (format!("{RULES}/{owner}"), rules("allow", "#"), rules("deny", "#")));
    let others = [
        (format!("{USERS}/ann"), json!({ "enable": true }), json!({ "enable": false })),
        ("/api/v5/rules/r".to_owned(), json!({ "description": "mine" }), json!({ "description": "theirs" })),
    ];
    for (path, mine, theirs) in owners.into_iter().chain(others) {
        succeed(&api, "PUT", &path, mine.clone()).await;
        let stale = reader_of(&api, &path).await;
        succeed(&stale, "PUT", &path, mine.clone()).await; // no change, so the version stays
        succeed(&stale, "PUT", &path, theirs).await;
        let stored = api.get(&path).await.json;
        assert_outdated(&stale, "PUT", &path, mine.clone()).await;
        assert_outdated(&stale, "DELETE", &path, None).await;
        assert_eq!(api.get(&path).await.json, stored);

        let stale = reader_of(&api, &path).await;
        succeed(&stale, "DELETE", &path, None).await;
        assert_outdated(&stale, "PUT", &path, mine).await;
        assert_eq!(api.get(&path).await.status, 404, "{path}");
    }

    let all = format!("{RULES}/all");
    let stale = reader_of(&api, &all).await;
    succeed(&stale, "POST", &all, rules("deny", "#")).await;
    assert_outdated(&stale, "POST", &all, rules("allow", "#")).await;
    assert_outdated(&stale, "DELETE", &all, None).await;
}

#[tokio::test]
async fn version_of_user_covers_its_secrets_and_its_creation() {
    let (_node, api) = start_node().await;
    let (user, secrets) = (format!("{USERS}/ann"), format!("{USERS}/ann/credentials"));
    succeed(&api, "POST", USERS, json!({ "user_id": "ann" })).await;
    let first = reader_of(&api, &user).await;
    let stale = reader_of(&api, &secrets).await;
    let id = succeed(&stale, "POST", &secrets, None).await.json["id"].as_str().unwrap().to_owned();
    assert_outdated(&stale, "POST", &secrets, None).await;
    assert_outdated(&stale, "DELETE", &format!("{secrets}/{id}"), None).await;
    assert_outdated(&stale, "PUT", &user, json!({ "password": "other" })).await;
    succeed(&api, "DELETE", &user, None).await;
    succeed(&api, "POST", USERS, json!({ "user_id": "ann" })).await;
    assert_outdated(&first, "DELETE", &user, None).await;
}

#[tokio::test]
async fn simultaneous_changes_through_two_nodes_have_one_winner() {
    let (_cluster, apis) = start_cluster().await;
    succeed(&apis[0], "POST", USERS, json!({ "user_id": "ann" })).await;
    succeed(&apis[0], "POST", "/api/v5/rules", json!({ "id": "r", "sql": "SELECT topic FROM \"t\"" })).await;
    let names: Vec<_> = (0..2 * RACES).map(|number| format!("g{number}")).collect();
    let groups: Value = names.iter().map(|name| json!({ "group": name, "rules": [] })).collect();
    succeed(&apis[0], "POST", &format!("{RULES}/groups"), groups).await;
    for (round, pair) in names.chunks(2).enumerate() {
        let bodies = |body: fn(&str) -> Value| [body(&pair[0]), body(&pair[1])];
        for (path, key, bodies) in [
            (format!("{RULES}/groups/g0"), "rules", bodies(|name| rules("deny", name))),
            (format!("{RULES}/clients/new-{round}"), "rules", bodies(|name| rules("deny", name))),
            (format!("{USERS}/ann"), "groups", bodies(|name| json!({ "groups": [name] }))),
            ("/api/v5/rules/r".to_owned(), "description", bodies(|name| json!({ "description": name }))),
        ] {
            let read = apis[0].get(&path).await;
            let (header, value) = read.header("etag").map_or(("if-none-match", "*"), |etag| ("if-match", etag));
            let put = async |at: usize| {
                let api = apis[(round + at) % apis.len()].clone().header(header, value);
                api.call("PUT", &path, Some(bodies[at].clone())).await
            };
            let replies = <[Reply; 2]>::from(tokio::join!(put(0), put(1)));
            let winner = usize::from(replies[0].status == 412);
            assert!(replies[winner].status < 300 && replies[1 - winner].status == 412, "{path}: {replies:?}");
            for api in &apis {
                assert_eq!(api.get(&path).await.json[key], bodies[winner][key], "{path}");
            }
        }
    }
}

#[tokio::test]
async fn user_is_disabled_while_the_first_node_hangs() {
    let (cluster, apis) = start_cluster().await;
    let user = format!("{USERS}/ann");
    succeed(&apis[2], "POST", USERS, json!({ "user_id": "ann" })).await;
    let reader = reader_of(&apis[2], &user).await;
    cluster.nodes[0].pause();
    succeed(&reader, "PUT", &user, json!({ "enable": false })).await;
    assert_eq!(apis[1].get(&user).await.json["enable"], false);
    cluster.nodes[0].resume();
}

#[tokio::test]
async fn later_pages_have_current_rows_and_versions() {
    let (_node, api) = start_node().await;
    for name in ["a", "b", "c", "d"] {
        succeed(&api, "POST", USERS, json!({ "user_id": name })).await;
        succeed(&api, "PUT", &format!("{RULES}/groups/{name}"), rules("allow", "#")).await;
        succeed(&api, "POST", "/api/v5/banned", json!({ "as": "clientid", "who": name })).await;
    }
    let (groups, bans) = (format!("{RULES}/groups"), "/api/v5/banned");
    let longer = json!({ "as": "clientid", "who": "c", "reason": "stolen" });
    for (list, one, method, change, key) in [
        (USERS, USERS, "PUT", json!({ "enable": false }), "enable"),
        (&groups, &groups, "PUT", rules("deny", "#"), "rules"),
        (bans, "/api/v5/banned/clientid", "POST", longer, "reason"),
    ] {
        assert_eq!(api.get(list).await.json["data"][0].get("etag"), None, "only on request");
        let page =
            async |number| api.get(&format!("{list}?etags=true&limit=2&page={number}")).await.json["data"].take();
        let reader = |row: &Value| api.clone().header("if-match", &format!("\"{}\"", row["etag"].as_str().unwrap()));
        page(1).await;
        let (stale, path) = (reader(&page(2).await[0]), format!("{one}/c"));
        succeed(&stale, method, if method == "POST" { list } else { &path }, change.clone()).await;
        succeed(&api, "DELETE", &format!("{one}/d"), None).await;
        let rows = page(2).await;
        assert_eq!((rows.as_array().unwrap().len(), &rows[0][key]), (1, &change[key]), "{list}");
        assert_outdated(&stale, "DELETE", &path, None).await;
        succeed(&reader(&rows[0]), "DELETE", &path, None).await;
    }
}

/// Rules for a name also restrict a client with a token for that name. The rules of a user do not.
#[tokio::test]
async fn edited_rules_keep_their_owner_and_their_text() {
    let (node, api) = start_node().await;
    let files = AuthFiles::new(&[], "deny all receive secret/# \"eq a\"\ndeny all all old\n");
    let file = files.rules().display().to_string();
    succeed(&api, "POST", USERS, json!({ "user_id": "ann" })).await;
    node.ctl().run(&["authz", "rules", "user", "ann", &file]).await.ok();
    files.write_rules("allow all all own/%u\n");
    node.ctl().run(&["users", "rules", "ann", &file]).await.ok();

    let path = format!("{RULES}/users/ann");
    let (mut body, version) = (api.get(&path).await.json, etag(&api, &path).await);
    succeed(&api, "PUT", &path, body.clone()).await;
    assert_eq!(etag(&api, &path).await, version, "nothing was written");
    body["rules"][2]["topic"] = json!("new");
    succeed(&reader_of(&api, &path).await, "PUT", &path, body).await;
    let of_name = node.ctl().run(&["authz", "rules", "list"]).await.ok()[0]["rules"].clone();
    assert_eq!(of_name, json!(["deny all receive secret/# \"eq a\"", "deny all all \"new\""]));
    assert_eq!(api.get(&format!("{USERS}/ann")).await.json["rules"], json!(["allow all all own/%u"]));
}
