//! Draws login sources, tenants, groups and rules, and tries them on a real node. Removing an `allow` or adding a `deny`
//! never grants anything, and no client receives the message of another tenant.

use std::collections::BTreeSet;

use serde_json::json;
use tests::http_service::Service;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::read::Packet;
use tests::seed::Rng;
use tests::tokens::Tokens;
use tests::users::AuthFiles;

const CASES: usize = 6;
const CHANGES: usize = 8;
const TENANTS: [&str; 3] = ["", "acme", "bolt"];
const GROUPS: [&str; 2] = ["g1", "g2"];
const TOPICS: [&str; 4] = ["a/b", "a/ann", "c", "tenants/acme/c"];
const FILTERS: [&str; 5] = ["#", "a/#", "+/b", "c", "tenants/#"];
const SELECTORS: [&str; 6] = ["all", "all", "all", "tenant acme", "user fay", "client ann"];
const ACTIONS: [&str; 4] = ["all", "all", "publish", "subscribe"];
const RULE_FILTERS: [&str; 6] = ["#", "#", "a/#", "a/%u", "+/b", "c"];

struct Client {
    tenant: &'static str,
    name: &'static str,
    /// `None` for an anonymous client.
    password: Option<String>,
}

struct RuleList {
    /// The command that stores the list, without its file. Empty for the ACL file.
    command: Vec<&'static str>,
    rules: Vec<String>,
}

struct Site {
    node: Node,
    files: AuthFiles,
    clients: Vec<Client>,
    lists: Vec<RuleList>,
    /// Messages that reached a client of a tenant.
    deliveries: usize,
    _sources: (Tokens, Service),
}

fn draw_rule(rng: &mut Rng, permission: &str) -> String {
    format!("{permission} {} {} {}", rng.pick(&SELECTORS), rng.pick(&ACTIONS), rng.pick(&RULE_FILTERS))
}

fn draw_groups(rng: &mut Rng) -> Vec<&'static str> {
    GROUPS.into_iter().filter(|_| rng.below(2) == 0).collect()
}

fn in_tenant(tenant: &'static str, words: &[&'static str]) -> Vec<&'static str> {
    let option = if tenant.is_empty() { &[][..] } else { &["--tenant", tenant] };
    [words, option].concat()
}

impl Site {
    async fn draw(rng: &mut Rng) -> Self {
        let (files, tokens) = (AuthFiles::new(&["fay"], "# no rules\n"), Tokens::default());
        let service = Service::start(|body| (if body.contains("bob") { 204 } else { 404 }, String::new())).await;
        let has_database = rng.below(3) > 0;
        let has_acl_file = !has_database || rng.below(2) == 0;
        let has_backend = rng.below(2) == 0;
        let sources = if has_database { "jwt,identities" } else { "jwt" };
        let mut options = tokens
            .configure(NodeOptions::single("n1"))
            .set("auth.identities", &has_database.to_string())
            .set("auth.sources", &format!("file,{sources}{}", if has_backend { ",http" } else { "" }))
            .set("auth.password_file", &files.passwords().display().to_string())
            .set("auth.jwt.tenant", "org")
            .set("listeners.tcp.default.allow_anonymous", "true");
        for tenant in &TENANTS[1..] {
            let key = |name: &str| format!("listeners.tcp.{tenant}.{name}");
            options =
                options.set(&key("bind"), "127.0.0.1:0").set(&key("tenant"), tenant).set(&key("sources"), sources);
        }
        let mut clients = vec![
            Client { tenant: "", name: "guest", password: None },
            Client { tenant: "", name: "fay", password: Some("fay".into()) },
        ];
        let mut commands = Vec::new();
        if has_backend {
            options = options.set("auth.http.url", &service.url()).set("auth.http.timeout", "1m");
            clients.push(Client { tenant: "", name: "bob", password: Some("any".into()) });
        }
        if has_acl_file {
            options = options.set("auth.acl_file", &files.rules().display().to_string());
            commands.push(Vec::new());
        }
        if has_database {
            options = options.set("auth.jwt.groups", "groups");
        }
        let node = Node::start(options).await;
        for tenant in TENANTS {
            let acl = [json!(null), json!([{ "permission": "allow", "action": "all", "topic": "a/#" }])];
            let groups = has_database.then(|| draw_groups(rng));
            let claims =
                json!({ "org": (!tenant.is_empty()).then_some(tenant), "groups": groups, "acl": rng.pick(&acl) });
            clients.push(Client { tenant, name: "tom", password: Some(tokens.issue_with("tom", &claims)) });
            if has_database {
                clients.push(add_user(&node, tenant, &draw_groups(rng)).await);
                commands.extend(GROUPS.map(|group| in_tenant(tenant, &["groups", "set", group])));
                commands.push(in_tenant(tenant, &["users", "rules", "ann"]));
                commands.push(in_tenant(tenant, &["authz", "rules", "user", "tom"]));
            }
        }
        if has_database {
            commands.extend(["fay", "bob"].map(|name| vec!["authz", "rules", "user", name]));
            commands.extend([vec!["authz", "rules", "client", "guest"], vec!["authz", "rules", "all"]]);
        }
        let lists = commands.into_iter().map(|command| RuleList { command, rules: Vec::new() }).collect();
        let mut site = Self { node, files, clients, lists, deliveries: 0, _sources: (tokens, service) };
        for _ in 0..CHANGES {
            let list = rng.below(site.lists.len());
            let permission = *rng.pick(&["allow", "allow", "allow", "deny"]);
            site.lists[list].rules.push(draw_rule(rng, permission));
            site.store(list).await;
        }
        site
    }

    async fn store(&self, list: usize) {
        let RuleList { command, rules } = &self.lists[list];
        let text = format!("# drawn\n{}\n", rules.join("\n"));
        if command.is_empty() {
            self.files.write_rules(&text);
            self.node.ctl().run(&["auth", "reload"]).await.ok();
        } else {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, text).unwrap();
            self.node.ctl().run(&[&command[..], &[file.path().to_str().unwrap()]].concat()).await.ok();
        }
    }

    /// Removes an `allow`, or adds a `deny`. Returns what it did.
    async fn restrict(&mut self, rng: &mut Rng) -> String {
        let places = self.lists.iter().enumerate().flat_map(|(list, it)| (0..it.rules.len()).map(move |at| (list, at)));
        let allows: Vec<_> = places.filter(|(list, at)| self.lists[*list].rules[*at].starts_with("allow")).collect();
        let (list, change) = if allows.is_empty() || rng.below(4) == 0 {
            let list = rng.below(self.lists.len());
            let (rules, rule) = (&mut self.lists[list].rules, draw_rule(rng, "deny"));
            rules.insert(rng.below(rules.len() + 1), rule.clone());
            (list, format!("adding `{rule}`"))
        } else {
            let (list, at) = *rng.pick(&allows);
            (list, format!("removing `{}`", self.lists[list].rules.remove(at)))
        };
        self.store(list).await;
        format!("{change} with {:?}", self.lists[list].command)
    }

    /// Tries everything with every client, and returns what was allowed.
    async fn permissions(&mut self) -> BTreeSet<String> {
        let (mut allowed, mut connections) = (BTreeSet::new(), Vec::new());
        for Client { tenant, name, password } in &self.clients {
            let address =
                if tenant.is_empty() { self.node.mqtt() } else { self.node.listener(&format!("tcp:{tenant}")) };
            let connect = password.iter().fold(Connect::v5(name), |connect, password| connect.login(name, password));
            let mut connection = Raw::connect(address, &connect).await;
            for filter in FILTERS {
                if connection.subscribe(filter, 0).await == 0 {
                    allowed.insert(format!("{name} of `{tenant}` subscribes to {filter}"));
                }
            }
            connections.push(connection);
        }
        for (Client { tenant, name, .. }, connection) in self.clients.iter().zip(&mut connections) {
            for topic in TOPICS {
                // Outside the tenants, `tenants/acme/c` is a topic of acme.
                let owner = if tenant.is_empty() && topic.starts_with("tenants/acme/") { "acme" } else { tenant };
                if connection.try_publish(topic, owner.as_bytes()).await < 0x80 {
                    allowed.insert(format!("{name} of `{tenant}` publishes to {topic}"));
                }
            }
        }
        for (Client { tenant, name, .. }, mut connection) in self.clients.iter().zip(connections) {
            for packet in connection.ping().await {
                let Packet::Publish(message) = packet else { panic!("{packet:?}") };
                // A client without a tenant is the operator's, and reaches a tenant's topics by their whole names.
                let is_operator =
                    tenant.is_empty() && message.topic.starts_with(&format!("tenants/{}/", message.text()));
                assert!(message.text() == *tenant || is_operator, "{name} of `{tenant}` got {message:?}");
                self.deliveries += usize::from(!tenant.is_empty());
            }
            connection.abort();
        }
        allowed
    }
}

async fn add_user(node: &Node, tenant: &'static str, groups: &[&'static str]) -> Client {
    let mut command = in_tenant(tenant, &["users", "add", "ann"]);
    for group in groups {
        node.ctl().run(&in_tenant(tenant, &["groups", "set", group])).await.ok();
        command.extend(["--group", group]);
    }
    let added = node.ctl().run(&command).await.ok();
    Client { tenant, name: "ann", password: added["secret"].as_str().map(str::to_owned) }
}

#[tokio::test]
async fn restrictions_never_grant_and_tenants_stay_apart() {
    let mut rng = Rng::from_env("access properties");
    let (mut cases, mut withdrawn, mut deliveries) = (0, 0, 0);
    // An unlucky draw allows nothing, and would prove nothing.
    while cases < CASES || withdrawn == 0 || deliveries == 0 {
        assert!(cases < 10 * CASES, "{withdrawn} withdrawn permissions and {deliveries} deliveries");
        let mut site = Site::draw(&mut rng).await;
        let mut before = site.permissions().await;
        for _ in 0..CHANGES {
            let change = site.restrict(&mut rng).await;
            let after = site.permissions().await;
            assert!(after.is_subset(&before), "case {cases}: after {change}, {:?}", after.difference(&before));
            withdrawn += before.len() - after.len();
            before = after;
        }
        deliveries += site.deliveries;
        cases += 1;
    }
}
