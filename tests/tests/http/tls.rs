//! The HTTP API and the management API with the node's own certificates, as other machines reach them.

use std::path::Path;

use rcgen::{CertificateParams, KeyPair};
use tests::api::Api;
use tests::binaries;
use tests::node::{Node, NodeOptions};
use tokio::process::Command;

fn write_certificate(directory: &Path) {
    let (params, key) = (CertificateParams::new(vec!["localhost".to_owned()]).unwrap(), KeyPair::generate().unwrap());
    std::fs::write(directory.join("c.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(directory.join("k.pem"), key.serialize_pem()).unwrap();
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(directory.join("k.pem"), private).unwrap();
}

async fn run(program: impl AsRef<std::ffi::OsStr>, arguments: &[&str]) -> (i32, String) {
    let output = Command::new(program).args(arguments).kill_on_drop(true).output().await.unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    (output.status.code().unwrap_or(-1), said)
}

#[tokio::test]
async fn certificate_expiry_is_a_metric() {
    let home = tempfile::tempdir().unwrap();
    write_certificate(home.path());
    let file = |name: &str| home.path().join(name).display().to_string();
    let options =
        NodeOptions::single("n1").set("http.listen", "127.0.0.1:0").set("listeners.tls.default.key", &file("k.pem"));
    let options = options.set("listeners.tls.default.certificate", &file("c.pem"));
    let node = Node::start(options.set("listeners.tls.default.bind", "127.0.0.1:0")).await;
    let page = Api::new(node.http()).get("/api/v5/prometheus/stats").await.text;
    let wanted = "\nemqx_cert_expiry_at{listener_type=\"tls\",listener_name=\"default\"} ";
    assert!(page.contains(wanted), "{page}");
}

#[tokio::test]
async fn https_reloads_its_certificate() {
    let home = tempfile::tempdir().unwrap();
    write_certificate(home.path());
    let file = |name: &str| home.path().join(name).display().to_string();
    let (certificate, key) = (file("c.pem"), file("k.pem"));
    let options = NodeOptions::single("n1").set("http.listen", "127.0.0.1:0").set("auth.identities", "true");
    let options = options.set("http.tls.cert_file", &certificate).set("http.tls.key_file", &key);
    // A node has only one admin endpoint: this one has its socket, and the next one an address.
    let node = Node::start(options).await;
    let made = node.ctl().run(&["admins", "add", "ci", "--role", "viewer"]).await.ok();
    let url = format!("https://localhost:{}/api/v5/nodes", node.http().port());
    let login = made["token"].as_str().unwrap();
    let ask = async |ca: &str| run("curl", &["-sS", "--cacert", ca, "-u", login, "-w", "%{http_version}", &url]).await;
    let (code, said) = ask(&certificate).await;
    assert!(code == 0 && said.contains("\"n1\"") && said.ends_with('2'), "{code}: {said}");
    let former = file("former.pem");
    std::fs::rename(&certificate, &former).unwrap();
    write_certificate(home.path());
    let told = node.ctl().run(&["tls", "reload"]).await.ok();
    assert!(told.to_string().contains("\"http\""), "{told}");
    assert!(ask(&former).await.0 != 0, "the old one is served still");
    assert_eq!(ask(&certificate).await.0, 0);
}

#[tokio::test]
async fn brokerctl_uses_tls_and_token() {
    let home = tempfile::tempdir().unwrap();
    write_certificate(home.path());
    let file = |name: &str| home.path().join(name).display().to_string();
    let options = NodeOptions::single("n1").set("auth.identities", "true").set("admin.listen", "127.0.0.1:0");
    let options = options.set("admin.tls.cert_file", &file("c.pem")).set("admin.tls.key_file", &file("k.pem"));
    let node = Node::start(options).await;
    let endpoint = format!("tls:localhost:{}", node.startup_info().admin_address.unwrap().port());
    let ask = async |more: &[&str]| {
        run(binaries::brokerctl(), &[&["--endpoint", &*endpoint, "--ca-file", &file("c.pem")], more].concat()).await
    };
    // On the node's own machine, brokerctl finds a token by itself.
    let (code, said) = ask(&["admins", "add", "ci", "--role", "viewer"]).await;
    assert_eq!(code, 0, "{said}");
    std::fs::write(file("ci"), said.lines().find(|line| line.starts_with("ci:")).unwrap()).unwrap();
    std::fs::write(file("junk"), "ci:junk").unwrap();
    assert_eq!(ask(&["--token-file", &file("ci"), "cluster", "status"]).await.0, 0);
    let (code, said) = ask(&["--token-file", &file("ci"), "clients", "kick", "x"]).await;
    assert!(code == 5 && said.contains("viewer"), "{code}: {said}");
    assert_eq!(ask(&["--token-file", &file("ci"), "rules", "list"]).await.0, 0);
    std::fs::write(file("all.sql"), "SELECT * FROM \"#\"").unwrap();
    for (command, what) in [("add", &*file("all.sql")), ("try", &file("all.sql")), ("reset", "all"), ("delete", "all")]
    {
        assert_eq!(ask(&["--token-file", &file("ci"), "rules", command, what]).await.0, 5, "{command}");
    }
    assert_eq!(ask(&["--token-file", &file("junk"), "cluster", "status"]).await.0, 5);
    write_certificate(home.path()); // the node still has the previous certificate
    assert_eq!(ask(&["--token-file", &file("ci"), "cluster", "status"]).await.0, 6);
}
