//! The HTTP API and the dashboard, as scripts, browsers and people use them.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod audit;
mod clients;
mod cluster;
mod credentials;
mod dashboard;
mod emqx;
mod forms;
mod guards;
mod import;
mod limits;
mod lists;
mod login;
mod message_history;
mod page;
mod page_logins;
mod permissions;
mod publish;
mod rules;
mod scripts;
mod stored_config;
mod tenants;
mod tls;
mod topic_tree;
mod versions;
mod viewers;
mod watch;
mod withdrawal;

use std::path::PathBuf;

use tests::api::Api;
use tests::node::{Node, NodeOptions};
use tests::users::AuthFiles;

/// Files with logins: an API key for each role, and dashboard users. Each secret or password equals its name.
struct Logins {
    keys: tempfile::NamedTempFile,
    people: AuthFiles,
}

const ROLES: [&str; 5] = ["administrator", "security", "operator", "viewer", "publisher"];

impl Logins {
    fn new() -> Self {
        use std::io::Write;
        let mut keys = tempfile::NamedTempFile::new().unwrap();
        ROLES.iter().for_each(|role| writeln!(keys, "{role}:{role}:{role}").unwrap());
        Self { keys, people: AuthFiles::new(&["anna", "bob"], "allow all all #\n") }
    }

    fn enable_http(&self, options: NodeOptions) -> NodeOptions {
        let text = |path: PathBuf| path.display().to_string();
        let options = options.set("http.listen", "127.0.0.1:0").set("http.users_file", &text(self.people.passwords()));
        let options = options.set("http.api_key_file", &text(self.keys.path().into()));
        options.set("http.roles", "['anna:administrator', 'bob:viewer']")
    }
}

async fn single_node() -> (Node, Api) {
    let doors = Logins::new();
    let node = Node::start(doors.enable_http(NodeOptions::single("n1"))).await;
    let api = api_as(&node, "administrator");
    (node, api)
}

fn api_as(node: &Node, role: &str) -> Api {
    Api::new(node.http()).header("authorization", &format!("Basic {}", base64(&format!("{role}:{role}"))))
}

/// Encodes a text like `curl -u`.
fn base64(text: &str) -> String {
    const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let letter = |bits: u32, at: u32| char::from(LETTERS[(bits >> (18 - 6 * at) & 63) as usize]);
    let four = |three: &[u8]| {
        let bits = three.iter().fold(0, |bits, byte| bits << 8 | u32::from(*byte)) << (8 * (3 - three.len()));
        (0..4).map(|at| if at as usize <= three.len() { letter(bits, at) } else { '=' }).collect::<String>()
    };
    text.as_bytes().chunks(3).map(four).collect()
}
